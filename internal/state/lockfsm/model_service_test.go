package lockfsm

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// naiveHosted is what the naive copy of the rules keeps of hosted sessions from LevelForNumberedRequests on.
type naiveHosted struct {
	used   []claimKey // every number, for ever; 0 marks a session as numbered
	lost   []naiveLoss
	lapses []*naiveLapse
}

type naiveLoss struct {
	claimKey
	name string
}

type naiveLapse struct {
	claimKey
	stamp, ms, replica, call uint64
	abandoned                bool
}

func (l *naiveLapse) String() string {
	kind := "lapse"
	if l.abandoned {
		kind = "grace"
	}
	return fmt.Sprintf("%s of %d.2.%d/%d", kind, l.session.Replica, l.stamp, l.hold)
}

func (n *naiveFSM) serveHosted(proposer uint64, c wire.Command) string {
	id, op := c.Extras.Target, wire.Op(c.Extras.Kind)
	if id.Epoch != 2 || id.Replica < 1<<32 || !n.alive(id) {
		return ": no session"
	}
	numbered := slices.Contains(n.hosted.used, claimKey{id, 0})
	byName := !numbered && (op == wire.AcquireWithOptions || op == wire.Rejoin)
	var own *naiveClaim
	for _, x := range n.claims {
		if x.session == id && x.names[0] == c.Name && (byName || x.hold == c.RequestSeq) {
			own = x
		}
	}
	if op == wire.Cancel {
		n.cancelHosted(own, proposer, c, numbered)
		return ""
	}
	if !numbered && op != wire.Release && op != wire.Close && slices.ContainsFunc(n.hosted.lost, func(l naiveLoss) bool { return l.session == id }) {
		return ": revoked"
	}
	n.life(id.Replica).renewal++
	n.say("renewed %d.2 #%d", id.Replica, n.life(id.Replica).renewal)
	switch op {
	case wire.Close:
		n.end("closed", func(s naiveSession) bool { return s.id == id })
	case wire.Renew:
		if l := n.lapseOf(id, c.RequestSeq); own != nil && l != nil && !l.abandoned {
			n.lapse(*l)
		}
		if ms := c.Extras.Delay; ms > 0 {
			if l := n.lapseOf(id, 0); l != nil {
				ms = max(ms, l.ms)
			}
			n.lapse(naiveLapse{claimKey: claimKey{id, 0}, ms: ms})
		}
	case wire.AcquireWithOptions, wire.Rejoin:
		return n.takeHosted(own, proposer, c, numbered)
	case wire.Release:
		if numbered {
			n.hosted.used = append(n.hosted.used, claimKey{id, c.RequestSeq})
		}
		if own == nil {
			n.hosted.lost = slices.DeleteFunc(n.hosted.lost, func(l naiveLoss) bool { return l == naiveLoss{claimKey{id, c.RequestSeq}, c.Name} })
			return ": gone"
		}
		n.part(own, "released", "left", "")
	}
	return ""
}

func (n *naiveFSM) takeHosted(own *naiveClaim, proposer uint64, c wire.Command, numbered bool) string {
	id, m, l := c.Extras.Target, c.Extras, n.life(c.Extras.Target.Replica)
	if own != nil && wire.Op(m.Kind) == wire.AcquireWithOptions && n.abandoned(own) &&
		(own.mode != c.Mode || own.permits != m.Permits || own.delay != m.Delay || own.value != m.Value) {
		n.part(own, "released", "left", "")
		own = nil
	}
	switch {
	case own != nil && (own.mode != c.Mode || own.permits != m.Permits):
		return ": mode"
	case own != nil:
		own.repeated = own.repeated || !numbered
	case wire.Op(m.Kind) == wire.Rejoin:
		return ": gone"
	case numbered && slices.ContainsFunc(n.hosted.used, func(k claimKey) bool {
		return k.session == id && (k.hold == c.RequestSeq || k.hold >= c.RequestSeq+wire.WindowSize)
	}):
		return ": ended"
	default:
		before, highest := len(n.claims), l.claimed
		if numbered {
			n.hosted.used, l.claimed = append(n.hosted.used, claimKey{id, c.RequestSeq}), c.RequestSeq-1
		}
		n.take(id, wire.Command{Op: wire.AcquireWithOptions, RequestSeq: l.claimed + 1, Mode: c.Mode, Wait: c.Wait, MaxWaiters: c.MaxWaiters,
			Extras: &wire.Extras{Names: []string{c.Name}, MaxWaitsPerSession: math.MaxUint64, Permits: m.Permits, Total: m.Total, Delay: m.Delay, Value: m.Value}}, false)
		if l.claimed = max(l.claimed, highest); len(n.claims) == before {
			refusal := n.said[len(n.said)-1]
			return refusal[strings.LastIndex(refusal, ": "):]
		}
		own = n.claims[before]
	}
	if n.unlapse(id, own.hold); !own.holds() {
		n.lapse(naiveLapse{claimKey: claimKey{id, own.hold}, ms: n.ttl(id), replica: proposer, call: m.CallID})
	}
	return ""
}

func (n *naiveFSM) cancelHosted(own *naiveClaim, proposer uint64, c wire.Command, numbered bool) {
	if own == nil || numbered && !c.Wait {
		return
	}
	switch l := n.lapseOf(own.session, own.hold); {
	case own.holds():
		if !c.Wait && !own.repeated {
			n.part(own, "released", "left", "")
		}
	case l.call != 0 && (l.replica != proposer || l.call != c.MaxWaiters) && (numbered || !c.Wait):
	case c.Wait && (l.call == 0 || l.replica == proposer && l.call == c.MaxWaiters):
		n.part(own, "released", "left", "")
	case !l.abandoned:
		next := *l
		next.abandoned, next.ms = true, min(l.ms, 1000)
		n.lapse(next)
	}
}

func (n *naiveFSM) lapseOf(id sessions.ID, hold uint64) *naiveLapse {
	for _, l := range n.hosted.lapses {
		if l.claimKey == (claimKey{id, hold}) {
			return l
		}
	}
	return nil
}

func (n *naiveFSM) abandoned(x *naiveClaim) bool {
	l := n.lapseOf(x.session, x.hold)
	return l != nil && l.abandoned
}

func (n *naiveFSM) lapse(l naiveLapse) {
	n.unlapse(l.session, l.hold)
	l.stamp = n.life(l.session.Replica).renewal
	n.hosted.lapses = append(n.hosted.lapses, &l)
	n.say("timed %v for %dms", &l, l.ms)
}

func (n *naiveFSM) unlapse(id sessions.ID, hold uint64) {
	if l := n.lapseOf(id, hold); l != nil {
		n.hosted.lapses = slices.DeleteFunc(n.hosted.lapses, func(other *naiveLapse) bool { return other == l })
		n.say("untimed %v", l)
	}
}

func (n *naiveFSM) lapsed(who sessions.ID, hold uint64, what uint8) {
	id := serviceSessionID(who.Replica)
	l := n.lapseOf(id, hold)
	if l == nil || l.String() != fmt.Sprintf("%v of %v/%d", timerKind(what), who, hold) {
		return
	}
	i := slices.IndexFunc(n.claims, func(x *naiveClaim) bool { return x.session == id && x.hold == hold })
	switch {
	case i < 0:
		n.unlapse(id, hold)
	case l.abandoned:
		n.part(n.claims[i], "released", "left", "")
	default:
		n.part(n.claims[i], "lost", "left", ": expired")
	}
}

func (n *naiveFSM) noteLoss(x *naiveClaim) {
	if wire.IsServiceSession(x.session) && !n.abandoned(x) {
		n.hosted.lost = append(n.hosted.lost, naiveLoss{claimKey{x.session, x.hold}, x.names[0]})
	}
}

func (n *naiveFSM) forgetHosted(id sessions.ID) {
	for _, l := range slices.SortedFunc(slices.Values(n.hosted.lapses), func(a, b *naiveLapse) int { return cmp.Compare(a.hold, b.hold) }) {
		if l.session == id {
			n.unlapse(id, l.hold)
		}
	}
	n.hosted.used = slices.DeleteFunc(n.hosted.used, func(k claimKey) bool { return k.session == id })
	n.hosted.lost = slices.DeleteFunc(n.hosted.lost, func(l naiveLoss) bool { return l.session == id })
}

func (n *naiveFSM) lapseTimes() (times []string) {
	for _, l := range n.hosted.lapses {
		times = append(times, fmt.Sprintf("%v: %d\n", l, l.ms))
	}
	return times
}
