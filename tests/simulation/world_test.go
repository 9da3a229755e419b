package simulation

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
)

// A world plays a plan.
type world struct {
	*Plan
	dir   string // for backups
	start time.Time
	links *lab.Links

	platform platform
	upgraded chan struct{} // closed once all replicas were stopped for the upgrade at UpgradeAt

	busy       sync.WaitGroup // events, and callers that begin new claims
	background sync.WaitGroup // all other goroutines: they end with ctx, or with the nodes
	ctx        context.Context

	mu        sync.Mutex // guards the fields below, the records, and the present life of each process; never held during a call
	history   *History
	cluster   *cluster
	alien     *cluster // has nothing to do with the callers; nil without stray addresses
	processes []*process
	addresses map[uint64]*life // each life of a replica has an address of its own, so a dead one's links can stay silent
	outage    *Fault
	isolated  int    // replicas that run, but are frozen or cut off by an illness
	leading   *life  // runs the singleton of a Deployment
	lastRun   moment // the latest run of its job for which a claim was answered
	list      keyList
	tenants   tenants
	loads     loads
	members   []*member // of the spread, also those that have ended

	counting sync.Mutex // held by countReplicas, so that an outage begins once
}

// A platform is what the replicas run on: a simulated log, or the real engine over a simulated network.
type platform interface {
	// deploy prepares empty directories for a new cluster, whose auditors are to see its log.
	deploy(c *cluster)
	// open completes the options of a replica, and opens it.
	open(l *life, o quorumlock.Options) (*quorumlock.Node, error)

	// crash silences a replica that is about to be closed. closed is called when it has been.
	crash(p *process) (closed func())
	// cut partitions a replica from the others, until heal.
	cut(p *process) (heal func())
	// freeze stops a replica for so long that the others miss it, and stall for a moment.
	freeze(p *process, yes bool)
	stall(p *process, yes bool)
	// happen plays an event that depends on the platform.
	happen(e Event, d dice)

	// awaitRecovery returns when the cluster is whole after its last fault, or should have been.
	awaitRecovery()
	// close stops the processes that the platform runs by itself.
	close()
}

// A process is a machine that runs one life after the other.
type process struct {
	name  string
	kind  kind
	id    uint64 // among those of its kind
	clock *simlog.Clock
	delay atomic.Int64  // the scheduling delay that it measures
	turn  chan struct{} // has a token while an event has the process to itself
	lives int
	life  *life // nil while it is down

	remembered []byte // what a client with an identity has stored of its cluster
}

// A life is a running process.
type life struct {
	*Life
	process *process
	dice    dice // for what the life begins when it starts
	ctx     context.Context
	stop    context.CancelFunc
	node    *quorumlock.Node // nil for a caller of the lock service
	jobs    sync.WaitGroup   // an instance waits for them before it shuts down, as app.Serve does

	replica *replica
	client  *client
	hosted  *hosted

	dashboard     http.Handler // of an instance, once the operator has used it
	dashboardOnce sync.Once
}

// play plays a plan on the simulated log.
func play(t *testing.T, p *Plan) *History { return playOn(t, newLogPlatform, p) }

// playOn plays a plan in a bubble of its own.
func playOn(t *testing.T, newPlatform func(*world) platform, p *Plan) *History {
	h := &History{Plan: p}
	dir := t.TempDir()
	synctest.Test(t, func(*testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		w := &world{Plan: p, dir: dir, start: time.Now().Add(p.Prelude - 1), ctx: ctx, history: h, addresses: make(map[uint64]*life),
			upgraded: make(chan struct{})}
		h.Start = w.start.UTC()
		w.platform = newPlatform(w)
		w.equipLinks()
		stopSpread := func() {}
		if p.has(spreads) {
			stopSpread = w.driveSpread()
		}
		w.populate()
		for _, e := range p.Events {
			w.busy.Go(func() {
				time.Sleep(e.At - w.now())
				w.happen(e)
			})
		}
		looking, stopLooking := context.WithCancel(ctx)
		w.background.Go(func() { w.observe(looking) })
		w.busy.Wait()
		w.platform.awaitRecovery()
		if p.has(spreads) {
			w.awaitBalance()
			stopSpread()
			w.leaveSpread()
		}
		time.Sleep(w.longestTTL() + 2*w.TTL + 2*time.Second) // what is to end by itself does, while sessions live
		w.probe()
		stopLooking()
		w.expectNothingLeft()
		cancel()
		w.tearDown()
	})
	return h
}

func (w *world) populate() {
	for id := range uint64(w.Replicas) {
		w.addProcess(kindReplica, id+1)
	}
	w.bootstrap("quorumlock", "")
	if w.has(strayAddress) {
		w.startAlien()
	}
	time.Sleep(w.WarmUp)
	if w.upgradesTogether() {
		w.busy.Go(w.upgradeTogether)
	}
	for _, caller := range []struct {
		feature feature
		kind    kind
	}{{clients, kindClient}, {identities, kindIdentity}, {numbered, kindNumbered}, {unnumbered, kindUnnumbered}} {
		for id := uint64(1); w.has(caller.feature) && id <= 2; id++ {
			p := w.addProcess(caller.kind, id)
			p.take()
			w.busy.Go(func() {
				defer p.give()
				if w.beginsBelow(10) { // such a cluster has no ID, which a client needs
					<-w.upgraded
				}
				w.startCaller(p, newDice(w.Seed, p.name))
			})
		}
	}
}

func (w *world) addProcess(k kind, id uint64) *process {
	p := &process{name: fmt.Sprint(k, id), kind: k, id: id, turn: make(chan struct{}, 1)}
	rate := 1000
	if w.has(clockRates) { // the slowest is within an eighth of the fastest
		rate = pick(newDice(w.Seed, "clock of "+p.name), 940, 1000, 1060)
	}
	p.clock = simlog.NewClock(rate)
	w.note(func() { w.processes = append(w.processes, p) })
	return p
}

func (p *process) take() { p.turn <- struct{}{} }
func (p *process) give() { <-p.turn }

func (w *world) startCaller(p *process, d dice) {
	time.Sleep(d.upTo(time.Millisecond))
	if p.kind.hosted() {
		w.startHosted(p)
	} else {
		w.startClient(p, d)
	}
}

func (w *world) newLife(p *process) *life {
	l := &life{process: p}
	l.ctx, l.stop = context.WithCancel(w.ctx)
	w.note(func() {
		p.lives++
		l.Life = &Life{Name: fmt.Sprint(p.name, ".", p.lives), Process: p.name, Kind: p.kind, Begun: w.now()}
		w.history.Lives = append(w.history.Lives, l.Life)
	})
	l.dice = newDice(w.Seed, l.Name)
	return l
}

// endLife records that a life begins to end, and reports false if it has already.
func (w *world) endLife(l *life, how exit) (first bool) {
	w.note(func() {
		if first = l.Ended == 0; first {
			l.Ended, l.Exit = w.now(), how
		}
		if l.process.life == l {
			l.process.life = nil
		}
	})
	return first
}

func (w *world) tearDown() {
	for _, l := range w.living(kindClient, kindIdentity, kindReplica) {
		w.endLife(l, byClose)
		_ = l.node.Close()
	}
	w.stopAlien()
	w.platform.close()
	w.background.Wait()
	w.links.Serving.Wait()
}

func (w *world) now() moment { return time.Since(w.start) }

// over reports whether callers are to begin nothing more.
func (w *world) over() bool { return w.now() >= w.Span }

func (w *world) note(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func read[T any](w *world, v *T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return *v
}

func (w *world) surprise(format string, args ...any) {
	text := fmt.Sprintf("at %v: ", w.now()) + fmt.Sprintf(format, args...)
	w.note(func() { w.history.Surprises = append(w.history.Surprises, text) })
}

func (w *world) ofKind(kinds ...kind) []*process {
	return slices.DeleteFunc(slices.Clone(read(w, &w.processes)), func(p *process) bool { return !slices.Contains(kinds, p.kind) })
}

func (w *world) living(kinds ...kind) (lives []*life) {
	for _, p := range w.ofKind(kinds...) {
		if l := read(w, &p.life); l != nil {
			lives = append(lives, l)
		}
	}
	return lives
}

// anyLiving returns one of the lives of these kinds, or nil. It draws one number in either case.
func (w *world) anyLiving(d dice, kinds ...kind) *life {
	n, lives := d.IntN(1<<20), w.living(kinds...)
	if len(lives) == 0 {
		return nil
	}
	return lives[n%len(lives)]
}

// longestTTL is that of the sessions that callers open with a TTL of their own.
func (p *Plan) longestTTL() time.Duration {
	if p.has(ownSessions) {
		return 3 * p.TTL
	}
	return p.TTL
}

// aftermath is for how long a replica may be missing after a fault has ended: until it has connected, and a leader is elected.
func (p *Plan) aftermath() time.Duration { return p.Reconnect + 2*p.Election }

// pause lets d pass, and reports false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
