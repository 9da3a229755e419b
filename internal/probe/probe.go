// Package probe shows the scenarios, and the harnesses that they run in, what the API hides. Only tests import it.
package probe

import (
	"context"
	"io"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/backup"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/holder"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/local"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/members"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/sessions"
)

func parts(n *quorumlock.Node) node.Parts { return (*node.Node)(n).Parts() }

// Engine is the engine of one of a node's groups.
func Engine(n *quorumlock.Node, group int) raft.Engine { return parts(n).Local.Groups[group].Engine }

// Host is what a node's engines run in.
func Host(n *quorumlock.Node) raft.Host { return parts(n).Local.Host }

// View calls f with the state of a group, which does not change meanwhile.
func View(n *quorumlock.Node, group int, f func(lockfsm.View)) {
	parts(n).Holder.Groups()[group].Machine.View(f)
}

// Err is why a node has failed, or nil.
func Err(n *quorumlock.Node) error { return parts(n).Holder.Err() }

// Self is the replica and epoch of a node's incarnation.
func Self(n *quorumlock.Node) sessions.ID { return parts(n).Holder.ID() }

// Settings are a node's options, with their defaults.
type Settings struct {
	Groups          int
	ElectionTimeout time.Duration
	Dir, Owner      string
	Level           byte
	Trust           func() time.Duration
}

// Options returns the settings of a node.
func Options(n *quorumlock.Node) Settings {
	p := parts(n)
	c := p.Holder.Config
	return Settings{len(p.Holder.Groups()), c.ElectionTimeout, p.Dir, c.Owner, c.MaxLevel, c.Trust}
}

// Claims is the number of a node's claims of which anything is left.
func Claims(n *quorumlock.Node) (claims int) { return holder.ProbeClaims(parts(n).Holder) }

// Trust is the clock by which a node with these options judges its leases.
func Trust(o quorumlock.Options) func() time.Duration { return *node.SeamsOf(&o).Trust }

// SetTrust sets that clock.
func SetTrust(o *quorumlock.Options, trust func() time.Duration) { *node.SeamsOf(o).Trust = trust }

// SetFaults sets what the network does to a replica's messages.
func SetFaults(o *quorumlock.Options, faults *peer.Faults) { *node.SeamsOf(o).Faults = faults }

// SetOpener has Open start a replica's engines with open instead of Raft.
func SetOpener(o *quorumlock.Options, open node.Opener) { *node.SeamsOf(o).Open = open }

// Level is the highest feature level that options ask for, or 0 for that of this version.
func Level(o quorumlock.Options) byte { return *node.SeamsOf(&o).Level }

// Capture writes a backup straight to w, without the spool file of Admin.Backup.
func Capture(ctx context.Context, n *quorumlock.Node, w io.Writer) error {
	return backup.Capture(ctx, parts(n).Local, w)
}

// MayVote is why a replica may not take a vote in a group, or nil.
func MayVote(n *quorumlock.Node, group int) error {
	return members.ProbeMayVote(parts(n).Roster, group)
}

// TrustedUntil is when a session's lease ends, by the clock of Trust.
func TrustedUntil(s *quorumlock.Session) time.Duration {
	return holder.ProbeTrustedUntil((*holder.Session)(s))
}

// Retained is what a node keeps in memory for its own callers.
func Retained(n *quorumlock.Node, group int) holder.RetainedCounts {
	return holder.ProbeRetained(parts(n).Holder, group)
}

// FillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func FillAcquires(h *quorumlock.Hold) { holder.ProbeFillAcquires((*holder.Hold)(h)) }

// FillCalls does the same to the queue of other calls, in group 0.
func FillCalls(n *quorumlock.Node) { holder.ProbeFillCalls(parts(n).Holder) }

// Timers is how many times of holds a replica counts in a group, and how many entries their heap has.
func Timers(n *quorumlock.Node, group int) (noted, queued int) {
	return local.ProbeTimers(parts(n).Local, group)
}

// KeptChangesIn is how many changes a group keeps for watchers that lag.
func KeptChangesIn(n *quorumlock.Node, group int) uint64 {
	return local.ProbeKeptChanges(parts(n).Local, group)
}

// Watching is the local.WatchState of a group.
func Watching(n *quorumlock.Node, group int) (w local.WatchState) {
	return local.ProbeWatching(parts(n).Local, group)
}

// Indexes are a node's indexes, by prefix.
func Indexes(n *quorumlock.Node) map[string]local.IndexState {
	return local.ProbeIndexes(parts(n).Local)
}

// Miscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func Miscounted(n *quorumlock.Node) string { return holder.ProbeMiscounted(parts(n).Holder) }

// OpenSlotOver opens a client of a slot for a node, as the fast tier does, over links of the test's own.
func OpenSlotOver(n *quorumlock.Node, slot int, dial link.Dial) (*holder.Holder, error) {
	c, err := client.OpenSlot(parts(n).Holder, slot, dial, nil)
	if err != nil {
		return nil, err
	}
	return c.Holder, nil
}

// CheckOptions returns what Open would refuse in options, without opening anything.
func CheckOptions(o quorumlock.Options) error { return node.SeamsOf(&o).Check() }

// Storage is the id of a replica's storage.
func Storage(n *quorumlock.Node) [16]byte { return members.ProbeStorage(parts(n).Roster) }

// UsesCertificate reports whether a replica has loaded a certificate, given in PEM.
func UsesCertificate(n *quorumlock.Node, pem []byte) bool { return parts(n).Certificates.Holds(pem) }

// TryStrict tries to acquire any name in the strict tier, as a version without the fast tier does.
func TryStrict(ctx context.Context, s *quorumlock.Session, name string, options ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	h, _, err := (*holder.Session)(s).AcquireIn(ctx, holder.Request{Name: name, Options: holder.OptionsOf(options)}, false)
	return (*quorumlock.Hold)(h), err
}

// OwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as an excerpt can change them.
func OwnState(n *quorumlock.Node, group int) (known lockfsm.Sum, has []string) {
	return holder.ProbeOwnState(parts(n).Holder, group)
}

// Guests are the guests of a replica, by name.
func Guests(n *quorumlock.Node) map[string]server.GuestUse {
	return server.ProbeGuests(parts(n).Server)
}

// BoundGuests sets how many locks, waits and sessions each present guest of a replica may have, in place of maxGuestUse.
func BoundGuests(n *quorumlock.Node, most int) { server.ProbeBoundGuests(parts(n).Server, most) }

// OpenQuestions are the questions with many answers that a replica keeps for its clients.
func OpenQuestions(n *quorumlock.Node) (kept []protocol.Question) {
	return server.ProbeOpenQuestions(parts(n).Server)
}

// LeaveFastTier takes the first step of Shutdown.
func LeaveFastTier(ctx context.Context, n *quorumlock.Node) {
	if p := parts(n); p.Owner != nil {
		p.Owner.Leave(ctx)
	} else {
		p.Tier.Leave(ctx)
	}
}

// OpenSlotClient does what a call does that has found no client of a slot.
func OpenSlotClient(n *quorumlock.Node, slot int) { fast.ProbeOpenSlotClient(parts(n).Tier, slot) }

// BreakSlotLink closes the present link of a node to a slot.
func BreakSlotLink(n *quorumlock.Node, slot int) { fast.ProbeBreakSlotLink(parts(n).Tier, slot) }

// SlotAt returns a slot of a replica, which must own it or try to.
func SlotAt(n *quorumlock.Node, slot int) fast.SlotProbe {
	return fast.ProbeSlotAt(parts(n).Owner, slot)
}
