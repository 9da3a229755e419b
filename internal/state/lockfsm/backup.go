package lockfsm

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A cluster that is bootstrapped from a backup gets what is restored as entries of its log,
// so every replica has the same. The parts come in order, each may come twice, and
// none of the initial members asks for anything before the last one is there.

// restorePart brings back the next part of a backup.
func (f *FSM) restorePart(p *wire.Part) {
	next := p.Origin
	next.Done++
	switch {
	case p.Done == 0 && f.untouched():
		next.Sum = strings.Clone(next.Sum)
	case p.Origin != f.origin || p.Done == p.Of:
		f.emit(Effect{Kind: Restored, Cause: causeRestored}) // it is there, or another one is
		return
	default:
		next.Sum = f.origin.Sum
	}
	f.origin = next
	f.token = max(f.token, p.Token)
	for _, t := range p.Ticks {
		f.restoreTick(t)
	}
	for _, b := range p.Delays {
		f.restoreDelay(b)
	}
	f.emit(Effect{Kind: Restored, N: next.Done})
}

// untouched reports whether nobody has had anything of this cluster yet.
func (f *FSM) untouched() bool {
	if f.origin.Of > 0 || !f.token.IsZero() || len(f.jobs) > 0 {
		return false
	}
	for p := range f.registry.Processes() {
		if p.Batch > 0 {
			return false
		}
	}
	return true
}

// restoreTick notes that a tick was claimed, by no call that could come once more.
func (f *FSM) restoreTick(t wire.Tick) {
	if len(f.jobs) >= wire.MaxJobs {
		return // what does not fit is refused by the initial members: see restoration.fits
	}
	name := strings.Clone(t.Job)
	f.jobs[name] = &wire.Job{Name: name, Tick: t.Tick, By: sessions.ID{Replica: f.entry.Replica, Epoch: f.entry.Epoch}, At: t.At}
}

// restoreDelay keeps a name from being granted for as long as its holder asked for. Tokens do
// not hang on it: they begin beyond all that were granted with the first part.
func (f *FSM) restoreDelay(b wire.NamedDelay) {
	s := f.table.seek(Hash(b.Name), b.Name)
	if f.table.full(s.page, 1) {
		return // as restoreTick: not from initial members, see restoration.fits
	}
	f.token++ // a number that no other lock delay has
	l := f.table.open(s)
	l.AddDelay(queue.Delay{ID: uint64(f.token), For: b.For})
	f.run(TimeID{Hold: uint64(f.token), What: LockDelay}, runningTime{line: l, d: b.For})
}
