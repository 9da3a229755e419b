package quorumlock

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file has what the scenarios of clients, servers and the fast tier need beyond the public API.

// Feature levels.
const (
	XBundleLevel   = bundleLevel
	XClientLevel   = clientLevel
	XHostedLevel   = hostedLevel
	XIdentityLevel = identityLevel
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
	XMaxGuestUse       = maxGuestUse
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

// XBoundGuests sets how many locks, waits and sessions each present guest of a replica may have, in place of XMaxGuestUse.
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

// These go once their last callers use the functions.
func (n *Node) reached(level byte) bool     { return hasLevel(n, level) }
func (n *Node) paired() map[uint64][16]byte { return pairedIn(n) }
func (n *Node) book() *peer.Book            { return bookOf(n) }
