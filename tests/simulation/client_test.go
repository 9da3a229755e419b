package simulation

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client is what the life of a Go client has beside its node.
type client struct {
	way      *lab.Route
	buffers  simtest.Backpressure
	breaker  breaker
	replaced bool // another life has connected with its identity; the world's mutex guards it

	mu    sync.Mutex // held while it dials
	turns []int      // by rotation: Dial, and each result of NewDialSlot
}

// equipLinks makes the links of Go clients, with the options that a handler would have.
func (w *world) equipLinks() {
	w.links = lab.NewLinks(w.nodeAt, nil)
	w.links.Caller.Host = "clients"
	if w.has(quotas) {
		w.links.Caller.Quotas = []quorumlock.Quota{{PerSession: true, Holds: quotaHolds}}
	}
	if w.has(slowAuthorize) {
		w.links.Caller.Authorize = func(ctx context.Context, verb, name string) error {
			if d := newDice(w.Seed+uint64(w.now()), verb+name); verb == link.VerbAcquire && d.chance(.25) {
				pause(ctx, d.upTo(w.Election/2))
			}
			return nil
		}
	}
}

// startClient connects until that succeeds. One with an identity may first abandon attempts.
func (w *world) startClient(p *process, d dice) {
	for p.kind == kindIdentity && d.chance(.4) {
		w.abandonConnect(p, d)
	}
	var err error
	for err == nil || !w.calmForAMinute(w.Span) { // at least once: a refused client may have delayed this start
		l := w.newClient(p)
		if err = w.connect(l, 3*w.TTL+2*time.Second); err == nil {
			w.note(func() { l.Ready, p.life = w.now(), l })
			w.finishResumed(l)
			w.startWorkers(l)
			return
		}
		mayHaveExpired := w.now()-l.Begun >= w.TTL && w.predecessorRanAfter(l, l.Begun)
		if errors.Is(err, quorumlock.ErrTakenOver) && !mayHaveExpired {
			break
		}
		pause(w.ctx, d.upTo(w.Election))
	}
	w.surprise("%s cannot connect: %v", p.name, err)
}

func (w *world) newClient(p *process) *life {
	l := w.newLife(p)
	l.client = &client{way: w.links.NewRoute(), turns: []int{l.dice.IntN(60)}}
	return l
}

// abandonConnect makes a Connect that runs out of time, and whose greeting arrives later.
func (w *world) abandonConnect(p *process, d dice) {
	l, late := w.newClient(p), d.upTo(2*w.TTL)
	l.client.way.SetFaults(lab.Faults{Hold: [2]bool{true, false}})
	if w.connect(l, d.upTo(w.Election)) == nil {
		w.surprise("%s connected although nothing that it sent has arrived", l.Name)
		_ = l.node.Close()
	}
	w.busy.Go(func() {
		pause(w.ctx, late)
		l.client.way.SetFaults(lab.Faults{})
		w.note(func() { l.Gone = w.now() })
	})
}

// connect is remote.Connect over links in memory.
func (w *world) connect(l *life, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	var o quorumlock.Options
	w.equip(&o, l)
	route := link.Route{
		Dial:        func(ctx context.Context) (link.Stream, error) { return w.dial(ctx, l, 0) },
		NewDialSlot: func() link.Dial { return w.newRotation(l) },
		Addresses:   func() int { return len(w.addressesOf(l)) },
	}
	if !w.has(recreate) && !w.has(restore) && l.dice.chance(.3) { // else the name may change
		route.Cluster = read(w, &w.cluster).name
	}
	if p := l.process; p.kind == kindIdentity {
		secret := sha256.Sum256([]byte(p.name))
		route.Identity = &link.Identity{Secret: secret[:], Cluster: read(w, &p.remembered), Remember: func(cluster []byte) error {
			w.note(func() { p.remembered = cluster })
			return nil
		}}
	}
	node, err := door.Connect(ctx, o, route)
	if err != nil {
		w.endLife(l, byClose)
		w.note(func() { l.Gone = w.now() })
		l.stop()
		return err
	}
	l.node = node
	return nil
}

// addressesOf returns where a client's addresses lead now. Nobody listens at 0.
func (w *world) addressesOf(l *life) (addresses []uint64) {
	for _, p := range w.ofKind(kindReplica) {
		address := uint64(0)
		if r := read(w, &p.life); r != nil {
			address = r.replica.address
		}
		addresses = append(addresses, address)
	}
	switch {
	case w.meetsAlien(l):
		addresses = append(addresses, alienAddress, alienAddress)
	case w.has(strayAddress):
		addresses = append(addresses, 0, 0)
	}
	return addresses
}

// newRotation returns a function that tries the client's addresses in turn, whatever else the client dials.
func (w *world) newRotation(l *life) link.Dial {
	c := l.client
	c.mu.Lock()
	defer c.mu.Unlock()
	rotation := len(c.turns)
	c.turns = append(c.turns, newDice(w.Seed, fmt.Sprint(l.Name, " rotation ", rotation)).IntN(60))
	return func(ctx context.Context) (link.Stream, error) { return w.dial(ctx, l, rotation) }
}

// dial tries the client's addresses in turn.
func (w *world) dial(ctx context.Context, l *life, turn int) (link.Stream, error) {
	c := l.client
	c.mu.Lock()
	defer c.mu.Unlock()
	c.way.SetReachable(w.nextAddress(l, turn))
	c.turns[turn]++
	s, err := c.buffers.Wrap(c.way.Dial)(ctx)
	if err != nil {
		return nil, err
	}
	return breakingStream{s, &c.breaker}, nil
}

// nextAddress returns where the next link of a client goes. The client's mutex is held.
func (w *world) nextAddress(l *life, turn int) uint64 {
	addresses, next := w.addressesOf(l), l.client.turns[turn]+1
	if w.has(illReplicas) { // each round has an order of its own, so an ill replica can come twice in a row
		round := newDice(w.Seed, fmt.Sprint(l.Name, turn, next/len(addresses)))
		round.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	}
	return addresses[next%len(addresses)]
}

// meetsAlien reports whether some of a client's addresses lead to another cluster now. They do only while its own is well: a
// client that has never seen its cluster, or has lost it, may take any.
func (w *world) meetsAlien(l *life) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	knows := l.Ready != 0 || l.process.remembered != nil && !w.has(coldStart) && w.cluster.number == 0 // its cluster by id
	return w.alien != nil && knows && !slices.ContainsFunc(w.history.Faults, func(f *Fault) bool {
		return f.To > w.now()-w.TTL && f.Slot < 0 && (f.Process == "" || f.Process == l.Process) && f.Kind != breakLink && f.Kind != newLeader
	})
}

func (w *world) stopClient(p *process, d dice) {
	how := pick(d, byCrash, byClose, byShutdown)
	if p.kind == kindIdentity && d.chance(.4) {
		how = byDetach
	}
	l := read(w, &p.life)
	if l == nil {
		return
	}
	w.endLife(l, how)
	if how == byCrash {
		l.client.way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
	}
	if d := newDice(w.Seed, "end of "+l.Name); how == byShutdown && w.has(badLink) && d.chance(.5) {
		w.stallLink(l, d.upTo(2*w.Election))
	}
	w.closeNode(l, how)
}

// takeOver connects with the identity of a client that still runs, and may not hear of it.
func (w *world) takeOver(e Event, d dice, p *process) {
	former := read(w, &p.life)
	if former == nil {
		return
	}
	f := w.begin(takeOver, p.name, "")
	w.note(func() { p.life, former.client.replaced = nil, true })
	former.client.way.SetPaused(d.chance(.6))
	w.startClient(p, d)
	former.client.way.SetPaused(false)
	pause(w.ctx, e.For)
	w.endLife(former, byClose)
	w.closeNode(former, byClose)
	w.finish(f, 0)
}

// mayBeTakenOver reports whether another life with the identity of l may have ended it. An earlier one may if the cluster
// has expired l: it then knows neither, and the first to return keeps the identity.
func (w *world) mayBeTakenOver(l *life) bool {
	if l.Kind != kindIdentity {
		return false
	}
	manager := probe.Parts(l.node).Manager
	unrenewed := min(manager.LeaseClock()-manager.Groups()[0].Lease().Renewed, w.now()-l.Begun)
	return read(w, &l.client.replaced) || unrenewed >= sessions.Trust(w.TTL) && w.predecessorRanAfter(l, w.now()-unrenewed)
}

// predecessorRanAfter reports whether an earlier life with the identity of l was still running after the given moment.
func (w *world) predecessorRanAfter(l *life, at moment) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.history.Lives, func(earlier *Life) bool {
		return earlier.Process == l.Process && earlier.Begun < l.Begun && earlier.Ready != 0 && (earlier.Gone == 0 || earlier.Gone > at)
	})
}

func (w *world) disturbLinks(e Event, d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	f, way := w.begin(e.Kind, p.name, ""), l.client.way
	if e.Kind == breakLink {
		way.Cut()
		w.finish(f, w.Election)
		return
	}
	var bad lab.Faults
	for direction := range 2 {
		switch d.IntN(4) {
		case 0:
			bad.Hold[direction] = true
		case 1:
			bad.Drop[direction] = true
		case 2:
			bad.Delay[direction] = d.upTo(w.Election)
		}
	}
	way.SetFaults(bad)
	pause(w.ctx, e.For)
	way.SetFaults(lab.Faults{})
	w.finish(f, w.longestTTL()+2*time.Second) // a link that has lost a frame is silent until the client gives it up
}
