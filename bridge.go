package quorumlock

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file has what internal/scenarios, internal/clustertest and their harnesses need beyond the public API.
// It is no part of that API.

// XWindow is how many batches of a process may be under way in a group.
const XWindow = window

// XEngine is the engine of one of a node's groups.
func XEngine(n *Node, group int) raft.Engine { return n.groups[group].engine }

// XHost is what a node's engines run in.
func XHost(n *Node) raft.Host { return n.host }

// XView calls f with the state of a group, which does not change meanwhile.
func XView(n *Node, group int, f func(lockfsm.View)) { n.groups[group].fsm.view(f) }

// XErr is why a node has failed, or nil.
func XErr(n *Node) error { return n.err() }

// XSelf is the replica and epoch of a node's incarnation.
func XSelf(n *Node) sessions.ID { return n.self }

// XOptions are a node's options, with their defaults.
func XOptions(n *Node) Options { return n.opts }

// XClaims is the number of a node's claims of which anything is left.
func XClaims(n *Node) (claims int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		for _, p := range g.sessions {
			claims += p.claims.len()
		}
	}
	return claims
}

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

// XMayVote is why a replica may not take a vote in a group, or nil.
func XMayVote(n *Node, group int) error { return n.groups[group].mayVote() }

// XTrustedUntil is when a session's lease ends, by the clock of XTrust.
func XTrustedUntil(s *Session) time.Duration { return time.Duration(s.trusted.Load()) }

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
	XMemberPause        = memberPause
	XMinElectionTimeout = minElectionTimeout
	XMinTokenBlock      = minTokenBlock
	XPartItems          = partItems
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

// XKeptChangesIn is how many changes a group keeps for watchers that lag.
func XKeptChangesIn(n *Node, group int) uint64 { return n.groups[group].changes.kept }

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

// XMiscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func XMiscounted(n *Node) string {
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

// Feature levels.
const (
	XBundleLevel   = bundleLevel
	XClientLevel   = clientLevel
	XHostedLevel   = hostedLevel
	XIdentityLevel = identityLevel
	XOriginLevel   = originLevel
	XPairLevel     = pairLevel
	XResumeLevel   = resumeLevel
)

// Kinds of frames and of questions.
const (
	XAskClients    = askClients
	XAskHosted     = askHosted
	XAskJobs       = askJobs
	XAskLock       = askLock
	XAskLocks      = askLocks
	XAskMembers    = askMembers
	XAskSessions   = askSessions
	XAskWatch      = askWatch
	XFrameAnswer   = frameAnswer
	XFrameCluster  = frameCluster
	XFrameConfirm  = frameConfirm
	XFrameEntry    = frameEntry
	XFrameHello    = frameHello
	XFrameLeader   = frameLeader
	XFrameNotices  = frameNotices
	XFrameOffer    = frameOffer
	XFrameQuestion = frameQuestion
	XFrameSlot     = frameSlot
	XFrameState    = frameState
	XFrameVerdict  = frameVerdict
	XFrameWelcome  = frameWelcome
)

// Limits and times.
const (
	XEnrolmentBurst    = enrolmentBurst
	XFewSessions       = fewSessions
	XGreetTime         = greetTime
	XIllAttempts       = illAttempts
	XMaxBatchCommands  = maxBatchCommands
	XMaxClientSessions = maxClientSessions
	XMaxEnrolments     = maxEnrolments
	XMaxIdle           = maxIdle
	XProbationGap      = probationGap
	XProbationHellos   = probationHellos
	XStreamAhead       = streamAhead
	XStreamAtOnce      = streamAtOnce
	XTTLElections      = ttlElections
)

// What frames carry.
type (
	XAnswer         = answer
	XClusterRef     = clusterRef
	XHello          = hello
	XHostedQuestion = hostedQuestion
	XLeaderNotice   = leaderNotice
	XQuestion       = question
	XSentEvent      = sentEvent
	XSlotHello      = slotHello
	XWelcome        = welcome
)

// Errors.
var (
	XErrDelayed = errDelayed
	XErrFull    = errFull
	XErrIdle    = errIdle
	XErrLink    = errLink
)

// Pure functions.
var (
	XAccesses      = accesses
	XGroupFrame    = groupFrame
	XJSONFrame     = jsonFrame
	XNoticeOf      = noticeOf
	XOfClient      = ofClient
	XReadJSON      = readJSON
	XSlotName      = slotName
	XAnswerErr     = (*answer).err
	XWelcomeErr    = (*welcome).err
	XCompareOwners = compareOwners
	XHeldError     = heldError
)

// XSetChained makes a client one of a slot, as a node opens for the fast tier.
func XSetChained(o *Options) { o.chained = true }

// XCheckOptions returns what Open would refuse in options, without opening anything.
func XCheckOptions(o Options) error {
	_, err := o.complete()
	return err
}

// XStorage is the id of a replica's storage.
func XStorage(n *Node) [16]byte { return n.storage }

// XUsesCertificate reports whether a replica has loaded a certificate, given in PEM.
func XUsesCertificate(n *Node, pem []byte) bool { return n.opts.certificates.Holds(pem) }

// XTryStrict tries to acquire any name in the strict tier, as a version without the fast tier does.
func XTryStrict(ctx context.Context, s *Session, name string, options ...AcquireOption) (*Hold, error) {
	h, _, err := s.acquireIn(ctx, request{name: name, options: optionsOf(options)}, false)
	return h, err
}

// XOwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as an excerpt can change them.
func XOwnState(n *Node, group int) (known lockfsm.Sum, has []string) {
	g := n.groups[group]
	known = g.known()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range g.sessions {
		has = append(has, fmt.Sprint(p.id, p.opened, p.state))
		for c := range p.claims.all() {
			mode := ModeExclusive
			if m := c.more.Load(); m != nil {
				mode = m.mode
			}
			has = append(has, fmt.Sprint(p.id, c.names(), c.seq, claimState(c.now.Load()), mode, c.token, c.batch))
		}
	}
	slices.Sort(has)
	return known, has
}

// An XGuest is what a replica counts for the clients and hosted sessions of one name.
type XGuest struct {
	Links      int
	Quotas     []struct{ Claims, Waiters int } // the use of each quota that they share
	Enrolments *rate.Limiter
}

// XGuests are the guests of a replica, by name.
func XGuests(n *Node) map[string]XGuest {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make(map[string]XGuest)
	for name, g := range n.guests {
		x := XGuest{Links: g.links, Enrolments: g.enrolments}
		if g.quotas != nil {
			for _, u := range g.quotas.shared {
				x.Quotas = append(x.Quotas, struct{ Claims, Waiters int }{u.claims, u.waiters})
			}
		}
		all[name] = x
	}
	return all
}

// XBoundGuests sets how many locks, waits and sessions each present guest of a replica may have, in place of maxGuestUse.
func XBoundGuests(n *Node, most int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.guests {
		g.most, g.spare, g.again = most, 0, 0
	}
}

// XOpenQuestions are the questions with many answers that a replica keeps for its clients.
func XOpenQuestions(n *Node) (kept []XQuestion) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.served {
		for _, a := range s.streams {
			kept = append(kept, a.question)
		}
	}
	return kept
}

// XLeaveFastTier takes the first step of Shutdown.
func XLeaveFastTier(ctx context.Context, n *Node) { n.fast.leave(ctx) }

// XOpenSlotClient does what a call does that has found no client of a slot.
func XOpenSlotClient(n *Node, slot int) { <-n.fast.open(slot).done }

// XBreakSlotLink closes the present link of a node to a slot.
func XBreakSlotLink(n *Node, slot int) { n.fast.using[slot].Load().up.current().Close() }

// An XSlot is a slot that a replica owns, or tries to.
type XSlot struct{ o *ownedSlot }

// XSlotAt returns a slot of a replica, which must own it or try to.
func XSlotAt(n *Node, slot int) XSlot {
	n.fast.mu.Lock()
	defer n.fast.mu.Unlock()
	return XSlot{n.fast.owned[slot]}
}

// Settled waits until it is known whether the replica owns the slot, and returns why it does not.
func (s XSlot) Settled() error {
	<-s.o.settled
	return s.o.err
}

// Hold is the strict lock of the slot; nil if it was never granted.
func (s XSlot) Hold() *Hold { return s.o.hold }

// Log is the log of the slot's table.
func (s XSlot) Log() *memlog.Log { return s.o.log }

// View is XView for the slot's table.
func (s XSlot) View(f func(lockfsm.View)) { s.o.node.groups[0].fsm.view(f) }

// Stop stops the slot until GoOn. A hand-over waits for that before it sends the table.
func (s XSlot) Stop(ctx context.Context) bool { return s.o.stop(ctx) }

// GoOn undoes Stop.
func (s XSlot) GoOn() { s.o.goOn() }

// HandOver gives the slot with its table to another replica.
func (s XSlot) HandOver(ctx context.Context, to uint64) error { return s.o.handOver(ctx, to) }

// SendTable is a step of HandOver: it sends the name of the table and its snapshot, but not the frame that ends them.
func (s XSlot) SendTable(to link.Stream) error {
	if err := to.Send([]byte(s.o.node.opts.Cluster)); err != nil {
		return err
	}
	return s.o.node.groups[0].fsm.Snapshot()(link.Writer{Stream: to}, nil)
}

// GiveTo is a step of HandOver: it hands the strict lock over without reading first whether the heir waits.
func (s XSlot) GiveTo(ctx context.Context, heir sessions.ID) error { return s.o.hold.giveTo(ctx, heir) }

// DropSpareTokens lowers the ceiling of the slot's tokens to what the next entry needs.
func (s XSlot) DropSpareTokens() {
	fsm := s.o.node.groups[0].fsm
	fsm.change(func() { s.o.term.tokens = s.o.supply.needed(fsm.viewLocked()) })
}

// OpenHosted does what a call does that has found its hosted session unknown in the slot.
func (s XSlot) OpenHosted(ctx context.Context, q *XHostedQuestion) error {
	return hosting{s.o.node, &link.Caller{MaxClients: 1000}}.openInSlot(ctx, q)
}
