package quorumlock

import (
	"context"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file has what internal/scenarios, internal/clustertest and their harnesses need beyond the public API.
// It is no part of that API.

// XWindow is how many batches of a process may be under way in a group.
const XWindow = window

// XEngine is the engine of one of a node's groups.
func XEngine(n *Node, group int) raft.Engine { return n.parts().local.groups[group].engine }

// XHost is what a node's engines run in.
func XHost(n *Node) raft.Host { return n.parts().local.host }

// XView calls f with the state of a group, which does not change meanwhile.
func XView(n *Node, group int, f func(lockfsm.View)) { n.parts().holder.allGroups()[group].fsm.view(f) }

// XErr is why a node has failed, or nil.
func XErr(n *Node) error { return n.parts().holder.err() }

// XSelf is the replica and epoch of a node's incarnation.
func XSelf(n *Node) sessions.ID { return n.parts().holder.id() }

// XSettings are a node's options, with their defaults.
type XSettings struct {
	Groups          int
	ElectionTimeout time.Duration
	Dir, Owner      string
	Level           byte
	Trust           func() time.Duration
}

// XOptions returns the settings of a node.
func XOptions(n *Node) XSettings {
	p := n.parts()
	c := p.holder.procConfig
	return XSettings{len(p.holder.allGroups()), c.ElectionTimeout, p.dir, c.Owner, c.maxLevel, c.trust}
}

// XClaims is the number of a node's claims of which anything is left.
func XClaims(n *Node) (claims int) { return probeClaims(n.parts().holder) }

// XTrust is the clock by which a node with these options judges its leases.
func XTrust(o Options) func() time.Duration { return *seamsOf(&o).trust }

// XSetTrust sets that clock.
func XSetTrust(o *Options, trust func() time.Duration) { *seamsOf(o).trust = trust }

// XSetFaults sets what the network does to a replica's messages.
func XSetFaults(o *Options, faults *peer.Faults) { *seamsOf(o).faults = faults }

// XSetOpener has Open start a replica's engines with open instead of Raft.
func XSetOpener(o *Options, open opener) { *seamsOf(o).open = open }

// XLevel is the highest feature level that options ask for, or 0 for that of this version.
func XLevel(o Options) byte { return *seamsOf(&o).level }

// XCapture writes a backup straight to w, without the spool file of Admin.Backup.
func XCapture(ctx context.Context, n *Node, w io.Writer) error {
	return capture(ctx, n.parts().local, w)
}

// XMayVote is why a replica may not take a vote in a group, or nil.
func XMayVote(n *Node, group int) error { return probeMayVote(n.parts().roster, group) }

// XTrustedUntil is when a session's lease ends, by the clock of XTrust.
func XTrustedUntil(s *Session) time.Duration { return probeTrustedUntil(s) }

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

// XRetained is what a node keeps in memory for its own callers.
func XRetained(n *Node, group int) retainedCounts { return probeRetained(n.parts().holder, group) }

// XFillAcquires fills the queue of unsent acquires of a hold's group to its limit, with entries that are never sent.
func XFillAcquires(h *Hold) { probeFillAcquires(h) }

// XFillCalls does the same to the queue of other calls, in group 0.
func XFillCalls(n *Node) { probeFillCalls(n.parts().holder) }

// XTimers is how many times of holds a replica counts in a group, and how many entries their heap has.
func XTimers(n *Node, group int) (noted, queued int) { return probeTimers(n.parts().local, group) }

// XKeptChangesIn is how many changes a group keeps for watchers that lag.
func XKeptChangesIn(n *Node, group int) uint64 { return probeKeptChanges(n.parts().local, group) }

// XWatching is the watchState of a group.
func XWatching(n *Node, group int) (w watchState) { return probeWatching(n.parts().local, group) }

// XIndexes are a node's indexes, by prefix.
func XIndexes(n *Node) map[string]indexState { return probeIndexes(n.parts().local) }

// XMiscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func XMiscounted(n *Node) string { return probeMiscounted(n.parts().holder) }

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

// XOpenSlotOver opens a client of a slot for a node, as the fast tier does, over links of the test's own.
func XOpenSlotOver(n *Node, slot int, dial link.Dial) (*holder, error) {
	c, err := openSlotClient(n.parts().holder, slot, dial, nil)
	if err != nil {
		return nil, err
	}
	return c.n, nil
}

// XCheckOptions returns what Open would refuse in options, without opening anything.
func XCheckOptions(o Options) error { return seamsOf(&o).check() }

// XStorage is the id of a replica's storage.
func XStorage(n *Node) [16]byte { return probeStorage(n.parts().roster) }

// XUsesCertificate reports whether a replica has loaded a certificate, given in PEM.
func XUsesCertificate(n *Node, pem []byte) bool { return n.parts().certificates.Holds(pem) }

// XTryStrict tries to acquire any name in the strict tier, as a version without the fast tier does.
func XTryStrict(ctx context.Context, s *Session, name string, options ...AcquireOption) (*Hold, error) {
	h, _, err := s.acquireIn(ctx, request{name: name, options: optionsOf(options)}, false)
	return h, err
}

// XOwnState is what a client has in a group: the sum that its next hello would carry, and a sorted description of its sessions
// and claims, as far as an excerpt can change them.
func XOwnState(n *Node, group int) (known lockfsm.Sum, has []string) {
	return probeOwnState(n.parts().holder, group)
}

// XGuests are the guests of a replica, by name.
func XGuests(n *Node) map[string]guestUse { return probeGuests(n.parts().server) }

// XBoundGuests sets how many locks, waits and sessions each present guest of a replica may have, in place of maxGuestUse.
func XBoundGuests(n *Node, most int) { probeBoundGuests(n.parts().server, most) }

// XOpenQuestions are the questions with many answers that a replica keeps for its clients.
func XOpenQuestions(n *Node) (kept []question) { return probeOpenQuestions(n.parts().server) }

// XLeaveFastTier takes the first step of Shutdown.
func XLeaveFastTier(ctx context.Context, n *Node) {
	if p := n.parts(); p.owner != nil {
		p.owner.leave(ctx)
	} else {
		p.tier.leave(ctx)
	}
}

// XOpenSlotClient does what a call does that has found no client of a slot.
func XOpenSlotClient(n *Node, slot int) { probeOpenSlotClient(n.parts().tier, slot) }

// XBreakSlotLink closes the present link of a node to a slot.
func XBreakSlotLink(n *Node, slot int) { probeBreakSlotLink(n.parts().tier, slot) }

// XSlotAt returns a slot of a replica, which must own it or try to.
func XSlotAt(n *Node, slot int) slotProbe { return probeSlotAt(n.parts().owner, slot) }

// An XSlot is a slot that a replica owns, or tries to.
type XSlot = slotProbe
