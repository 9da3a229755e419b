package lockfsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hostedState is what the rules keep of a hosted session beside its claims, from NumberedLevel on.
type hostedState struct {
	used   *wire.Window // nil unless the session is numbered
	lost   []wire.LostHold
	lapses map[uint64]wire.Lapse // by claim; 0 is the session's reprieve
}

// abandonedGrace is for how long a wait whose caller has hung up keeps its place: a proxy may have cut the call.
const abandonedGrace = time.Second

// hostedState returns that of a live hosted session, made if need be.
func (f *FSM) hostedState(id sessions.ID) *hostedState {
	if f.hosted[id] == nil {
		f.hosted[id] = &hostedState{lapses: make(map[uint64]wire.Lapse)}
	}
	return f.hosted[id]
}

// forgetHosted is called when a session ends.
func (f *FSM) forgetHosted(id sessions.ID) {
	if h := f.hosted[id]; h != nil {
		for _, hold := range slices.Sorted(maps.Keys(h.lapses)) {
			f.endLapse(id, hold)
		}
		delete(f.hosted, id)
	}
}

// noteLoss keeps a hold that is forced out until its caller has released it. In a slot the next Acquire tells the caller.
func (f *FSM) noteLoss(c *queue.Claim) {
	if f.level < NumberedLevel || f.inSlot || !f.isHosted(c.Session) {
		return
	}
	if h := f.hostedState(c.Session); !h.lapses[c.Seq].Abandoned { // else nobody was told of the grant
		h.lost = append(h.lost, wire.LostHold{Name: strings.Clone(c.Queue().Name), Hold: c.Seq, Token: c.Token})
	}
}

// lapseID has the stamp where the number of the session would be, which is always 1. So a Due that was
// proposed before a renewal, and is applied after it, names a time that no longer runs.
func lapseID(id sessions.ID, l wire.Lapse) TimeID {
	id.Seq = l.Stamp
	if l.Abandoned {
		return TimeID{id, l.Hold, Grace}
	}
	return TimeID{id, l.Hold, Lapse}
}

func (f *FSM) beginLapse(id sessions.ID, l wire.Lapse) {
	l.Stamp = f.registry.Process(id.Replica, id.Epoch).Renewal
	f.hosted[id].lapses[l.Hold] = l
	f.run(lapseID(id, l), runningTime{d: l.For})
}

func (f *FSM) endLapse(id sessions.ID, hold uint64) {
	if l, ok := f.lapse(id, hold); ok {
		delete(f.hosted[id].lapses, hold)
		f.halt(lapseID(id, l))
	}
}

func (f *FSM) lapse(id sessions.ID, hold uint64) (l wire.Lapse, ok bool) {
	if h := f.hosted[id]; h != nil {
		l, ok = h.lapses[hold]
	}
	return l, ok
}

// grantedHosted ends the times of a wait that is granted. Its lapse goes on in a slot, where it is the lease, and if the
// wait was abandoned.
func (f *FSM) grantedHosted(c *queue.Claim) {
	f.halt(TimeID{c.Session, c.Seq, Await})
	if l, _ := f.lapse(c.Session, c.Seq); !l.Abandoned && !f.inSlot {
		f.endLapse(c.Session, c.Seq)
	}
}

// lapsed acts on the end of a lapse that still runs.
func (f *FSM) lapsed(due TimeID, at int64) {
	id := hostedID(due.Who.Replica)
	l, _ := f.lapse(id, due.Hold)
	end := wire.Command{Op: wire.Cancel, Lock: Hash(l.Name), Hold: l.Hold}
	switch {
	case l.Hold == 0:
		f.endLapse(id, 0)
	case l.Abandoned: // nobody was told of a grant, so no lock delay is needed
		f.giveBack(id, at, &end)
	default:
		f.lose(f.ownQueue(id, &end), CauseExpired, "", at)
	}
}

func hostedID(client uint64) sessions.ID {
	return sessions.ID{Replica: client, Epoch: wire.HostedEpoch, Seq: 1}
}

// hostedList returns what a snapshot has of hosted sessions.
func (f *FSM) hostedList() (all []wire.Hosted) {
	for _, id := range slices.SortedFunc(maps.Keys(f.hosted), sessions.ID.Compare) {
		h := f.hosted[id]
		x := wire.Hosted{Client: id.Replica, Used: h.used, Lost: h.lost}
		for _, hold := range slices.Sorted(maps.Keys(h.lapses)) {
			x.Lapses = append(x.Lapses, h.lapses[hold])
		}
		if x.Used != nil || len(x.Lost)+len(x.Lapses) > 0 {
			all = append(all, x)
		}
	}
	return all
}

// adoptHosted takes over what a snapshot has of hosted sessions, after its queues. Their lapses begin anew.
func (f *FSM) adoptHosted(all []wire.Hosted) error {
	for _, x := range all {
		id := hostedID(x.Client)
		if !f.isHosted(id) || f.registry.Session(id) == nil {
			return fmt.Errorf("%w: hosted session %s is not in the registry", wire.ErrMalformed, id)
		}
		h := f.hostedState(id)
		h.used, h.lost = x.Used, x.Lost
		for _, l := range x.Lapses {
			if l.Hold != 0 && f.table.named(id, l.Name, l.Hold) == nil {
				return fmt.Errorf("%w: %q: a lapse runs for claim %s/%d, which is not there", wire.ErrMalformed, l.Name, id, l.Hold)
			}
			h.lapses[l.Hold] = l
			f.times[lapseID(id, l)] = runningTime{d: l.For}
		}
	}
	return nil
}

// Numbered reports whether the caller of a hosted session numbers its claims.
func (v View) Numbered(id sessions.ID) bool {
	return v.f.hosted[id] != nil && v.f.hosted[id].used != nil
}

// NumberedClaim returns the claim of a session that has this name and number, or nil.
func (v View) NumberedClaim(id sessions.ID, name string, number uint64) *queue.Claim {
	return v.f.table.named(id, name, number)
}

// Abandoned reports whether a claim of a hosted session ends soon, unless a call rejoins it.
func (v View) Abandoned(id sessions.ID, hold uint64) bool {
	l, _ := v.f.lapse(id, hold)
	return l.Abandoned
}

// LapsingName returns the name of a hosted client's claim for which a lapse runs, or "".
func (v View) LapsingName(client, hold uint64) string {
	l, _ := v.f.lapse(hostedID(client), hold)
	return l.Name
}

// Lost returns the holds of a hosted session that were forced out and not released yet.
func (v View) Lost(id sessions.ID) []wire.LostHold {
	if h := v.f.hosted[id]; h != nil {
		return h.lost
	}
	return nil
}

// Reprieved reports whether the session of a process may not expire yet, however long ago it was renewed.
func (v View) Reprieved(replica uint64) bool {
	_, runs := v.f.lapse(hostedID(replica), 0)
	return runs
}
