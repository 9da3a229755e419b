package simulation

import "github.com/quorumlock/quorumlock/dashboard/api"

// A Move is an operator's request to move a key.
type Move struct {
	Name       string
	From, To   moment
	IsAccepted bool // a request that has failed may still have arrived
}

// requestMoves asks any pod to move any listed key, now and then. It repeats some requests at another pod.
func (w *fleet) requestMoves() {
	d := newDice(w.Seed, "moves")
	for pause(w.ctx, d.upTo(pick(d, w.Election, 2*w.TTL))) && !w.over() {
		keys := read(w.world, &w.world.list).keys
		if len(keys) == 0 {
			continue
		}
		name := spreadPrefix + pick(d.fork(), keys...)
		for range pick(d, 1, 1, 2) {
			if l := w.anyLiving(d, kindInstance); l != nil {
				w.requestMove(l, name)
			}
		}
	}
}

func (w *fleet) requestMove(l *life, name string) {
	m := &Move{Name: name, From: w.now(), To: never}
	w.note(func() { w.history.Moves = append(w.history.Moves, m) })
	isAccepted := w.askDashboard(l, "request-yield", map[string]string{"name": name, "by": "operator", "reason": "test"}, new(api.Done))
	w.note(func() { m.To, m.IsAccepted = w.now(), isAccepted })
}
