package quorumlock

import (
	"context"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
)

// XTrust is the clock by which a node with these options judges its leases.
func XTrust(o Options) func() time.Duration { return o.trust }

// XSetTrust sets that clock.
func XSetTrust(o *Options, trust func() time.Duration) { o.trust = trust }

// XSetFaults sets what the network does to a replica's messages.
func XSetFaults(o *Options, faults *peer.Faults) { o.faults = faults }

// XSetOpener has Open start a replica's engines with open instead of Raft.
func XSetOpener(o *Options, open func(Options, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error)) {
	o.start = open
}

// XConfig is what a replica's engine is given of the options.
func XConfig(o Options) replica.Config { return o.config() }

// XCapture writes a backup straight to w, without the spool file of Admin.Backup.
func XCapture(ctx context.Context, n *Node, w io.Writer) error { return n.capture(ctx, w) }

// XWatchLog is how many changes a group keeps for watchers, and whether it keeps any now.
func XWatchLog(n *Node, group int) (room uint64, keeps bool) {
	c := &n.groups[group].changes
	return c.kept, c.ring != nil
}

// XMayVote is why a replica may not take a vote in a group, or nil.
func XMayVote(n *Node, group int) error { return n.groups[group].mayVote() }

// XTrustedUntil is when a session's lease ends, by the clock of XTrust.
func XTrustedUntil(s *Session) time.Duration { return time.Duration(s.trusted.Load()) }
