package quorumlock

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// Limits and periods that scenarios run up to.
const (
	XFastIdle           = fastIdle
	XFastLevel          = fastLevel
	XFastSlots          = fastSlots
	XEntryTokens        = entryTokens
	XIndexLife          = indexLife
	XIndexSlack         = indexSlack
	XKeptChanges        = keptChanges
	XLingerLevel        = lingerLevel
	XListChunk          = listChunk
	XMaxIndexes         = maxIndexes
	XMaxKept            = maxKept
	XMaxTokenWait       = maxTokenWait
	XMinElectionTimeout = minElectionTimeout
	XMinTokenBlock      = minTokenBlock
	XPartSize           = partSize
	XReadPace           = readPace
	XSlotPrefix         = slotPrefix
	XTokenBlock         = tokenBlock
	XTokenHorizon       = tokenHorizon
	XTokenJump          = tokenJump
	XTokenLead          = tokenLead
	XTokenSlack         = tokenSlack
	XTokenTime          = tokenTime
	XToldAtOnce         = toldAtOnce
)

// Pure functions.
var (
	XCheckEvery = checkEvery
	XTokenAt    = tokenAt
)

// XCounts are the lengths of a process's tables and queues, with the entries that are no longer wanted.
type XCounts struct {
	Calls, Urgent, Asks, Acquires, GroupSessions, Claims int // of one group
	Sessions, Lingering                                  int // of the node
}

// XRetained is what a node keeps in memory for its own callers.
func XRetained(n *Node, group int) XCounts {
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.groups[group]
	c := XCounts{Calls: len(g.calls.under), Urgent: len(g.proposer.urgent), Asks: len(g.proposer.asks), Acquires: len(g.proposer.acquires),
		GroupSessions: len(g.sessions), Sessions: len(n.sessions), Lingering: len(n.kept.order)}
	for _, p := range g.sessions {
		c.Claims += p.claims.len()
	}
	return c
}

// XFillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func XFillAcquires(h *Hold) {
	g := h.session.g
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	for range maxPending {
		g.proposer.acquires = append(g.proposer.acquires, &claim{session: h.session})
	}
}

// XFillCalls does the same to the queue of other calls, in group 0.
func XFillCalls(n *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for range maxPending {
		n.groups[0].proposer.asks = append(n.groups[0].proposer.asks, wire.Command{Op: wire.Claim, More: &wire.More{Call: 1 << 60}})
	}
}

// XTimers is how many times of holds a replica counts in a group, and how many entries their heap has.
func XTimers(n *Node, group int) (noted, queued int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.groups[group].timers.at), len(n.groups[group].timers.next)
}

// XWatch is what a group does for watchers. It is zero while there are none.
type XWatch struct {
	Watchers int
	Ring     bool // changes are kept
	Effects  bool // the state machine reports what only watchers need
}

// XWatching is the XWatch of a group.
func XWatching(n *Node, group int) (w XWatch) {
	g := n.groups[group]
	g.fsm.view(func(lockfsm.View) {
		w = XWatch{int(g.changes.watchers.Load()), g.changes.ring != nil, g.fsm.watchedLocked()}
	})
	return w
}

// An XIndex is a sorted index of names that lists share.
type XIndex struct {
	Names   int
	Tracked func() bool // whether group 0 still notes new names for this very index; it discards them
}

// XIndexes are a node's indexes, by prefix.
func XIndexes(n *Node) map[string]XIndex {
	n.indexes.mu.Lock()
	defer n.indexes.mu.Unlock()
	all := make(map[string]XIndex)
	for _, x := range n.indexes.all {
		all[x.prefix] = XIndex{x.names.len, func() (ok bool) {
			m := n.groups[0].fsm
			m.change(func() { _, ok = m.rules.Drain(x.trackers[0]) })
			return ok
		}}
	}
	return all
}

// XSlotTable is the log and the state of a slot of the fast tier that a replica owns.
func XSlotTable(n *Node, slot int) (engine raft.Engine, view func(func(lockfsm.View))) {
	n.fast.mu.Lock()
	defer n.fast.mu.Unlock()
	g := n.fast.owned[slot].node.groups[0]
	return g.engine, g.fsm.view
}

// XMiscounted audits a node's quotas, and returns "" if all is well.
func XMiscounted(n *Node) string { return n.miscounted() }

// miscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func (n *Node) miscounted() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.quotas == nil {
		return ""
	}
	for i := range n.quotas.rules {
		r := &n.quotas.rules[i]
		all, own := usage{}, map[*Session]usage{}
		for _, g := range n.groups {
			for _, p := range g.sessions {
				sum := own[p.Session]
				for h := range p.claims.all() {
					if h.state() == claimReleasing && h.rule == 0 && len(h.names()) == 1 {
						continue // a lock that lay idle counts until it is given back, and not until it is free
					}
					k := 0
					for _, name := range h.names() {
						if strings.HasPrefix(name, r.Prefix) {
							k++
						}
					}
					sum.claims, all.claims = sum.claims+k, all.claims+k
					if h.wait && !h.granted() {
						sum.waiters, all.waiters = sum.waiters+k, all.waiters+k
					}
				}
				own[p.Session] = sum
			}
		}
		if !r.PerSession {
			if wrong := r.differs(all, n.quotas.shared[r.slot]); wrong != "" {
				return wrong
			}
			continue
		}
		for s, sum := range own {
			if wrong := r.differs(sum, s.quota[r.slot]); wrong != "" {
				return fmt.Sprintf("session %s: %s", s.id, wrong)
			}
		}
	}
	return ""
}

func (r *quotaRule) differs(want, got usage) string {
	if got.tokens, got.credit = nil, 0; got != want {
		return fmt.Sprintf("quota for %s: counted %+v, there are %+v", r.covers(), got, want)
	}
	if r.Holds > 0 && got.claims > r.Holds || r.Waiters > 0 && got.waiters > r.Waiters {
		return fmt.Sprintf("quota for %s: %+v are too many", r.covers(), got)
	}
	return ""
}
