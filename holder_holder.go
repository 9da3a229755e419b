package quorumlock

import (
	"context"
	"slices"

	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// Ready waits until this replica can lock: a majority answers, the locks of the process's
// former incarnation are free, and a backup (Options.Restore) is restored. It returns an
// error matching ctx's error if ctx ends first (see ErrNoQuorum), or the reason why this
// node will never be ready: ErrWiped, ErrMembers, ErrGroups, ErrRemoved, ErrFormat,
// ErrBackup or ErrClosed.
func (n *Node) Ready(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	for _, g := range n.groups {
		select {
		case <-g.ready:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
			return g.noAnswer(ctx.Err())
		}
	}
	return n.err()
}

// ready reports whether this node may ask for something in every group.
func (n *Node) ready() bool {
	return !slices.ContainsFunc(n.groups, func(g *group) bool { return !isClosed(g.ready) })
}

// groupOf returns the group of a name.
func (n *Node) groupOf(name string) *group {
	if len(n.groups) == 1 {
		return n.groups[0]
	}
	return n.groups[groupOf(name, len(n.groups))]
}

// encode encodes an entry that this process speaks.
func (n *Node) encode(e wire.Entry) []byte { return n.encodeOf(1, e) }

// encodeOf encodes it in a version that is at least the one given.
func (n *Node) encodeOf(version byte, e wire.Entry) []byte {
	if e.Replica == 0 {
		e.Replica, e.Epoch = n.self.Replica, n.self.Epoch
	}
	e.At = n.clk.Now().UnixMilli()
	return wire.AppendEntryOf(version, nil, &e)
}

// fail makes every call return err from now on, and every hold be lost. The first
// error stays. It must not block: the engine calls it.
func (n *Node) fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failLocked(err)
}

func (n *Node) failLocked(err error) {
	if n.failed != nil {
		return
	}
	n.failed = err
	n.stop()
	if n.kept.timer != nil {
		n.kept.timer.Stop()
	}
	for _, s := range n.sessions {
		n.endSessionLocked(s, err)
		for _, p := range s.inGroups {
			if p == nil {
				continue
			}
			for h := range p.claims.all() {
				h.wakeLocked() // no answer comes any more
			}
		}
	}
}

func (n *Node) inUse() (holds, waits int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.claimsLocked()
}

// claimsLocked is how many acquisitions of this process there are, those that are being given
// up or back too.
func (n *Node) claimsLocked() (holds, waits int) {
	for _, g := range n.groups {
		for _, p := range g.sessions {
			for c := range p.claims.all() {
				if c.granted() {
					holds++
				} else {
					waits++
				}
			}
		}
	}
	return holds, waits
}

func (n *Node) outgrew(client sessions.ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return client.Replica < n.self.Replica
}
