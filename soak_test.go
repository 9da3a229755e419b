package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A stage is where a script is played: nodes over a simulated log, each with a clock
// of its own, and an auditor.
type stage struct {
	*script
	sim     *sim
	audit   audits
	fast    fastAuditor
	clocks  map[uint64]*simClock // of replicas and clients
	links   *lab.Links
	ways    map[uint64]*lab.Way // of clients
	clients sync.WaitGroup      // calls

	mu       sync.Mutex
	starting map[uint64]bool
	nodes    map[uint64]*Node // nil for one that is down
	sessions map[int]*Session
	holds    map[int]*Hold
	claimed  map[int64]bool
	done     map[string]int // steps that did something, by what they do
}

// play plays a script in a bubble of its own, and returns what promise was broken.
func play(t *testing.T, s *script) (done map[string]int, broken error) {
	synctest.Test(t, func(t *testing.T) {
		p := &stage{script: s, sim: newSim(s.Seed, s.Replicas), clocks: map[uint64]*simClock{}, ways: map[uint64]*lab.Way{}, starting: map[uint64]bool{},
			nodes: map[uint64]*Node{}, sessions: map[int]*Session{}, holds: map[int]*Hold{}, claimed: map[int64]bool{}, done: map[string]int{}}
		for _, own := range p.sim.All(max(s.Groups, 1)) {
			a := newAuditor()
			p.audit = append(p.audit, a)
			own.Reached, own.Donor = a.reached, a.donor
			own.Committed = func(entry []byte) {
				a.commit(entry)
				p.fast.look(a)
			}
			own.Led = func(r *simlog.Replica) { a.led(r.Id, p.clocks[r.Id].Now()) }
			own.Asked = func(r *simlog.Replica, entry []byte) { a.asked(r.Id, p.clocks[r.Id].Now(), entry) }
		}
		for i, rate := range s.Rates {
			p.clocks[uint64(i+1)] = newSimClock(rate)
		}
		p.links = lab.NewLinks(func(id uint64) any {
			if n := p.node(id); n != nil {
				return n
			}
			return nil
		}, nil)
		for i, rate := range s.Clients {
			id := firstClient + uint64(i)
			p.clocks[id], p.ways[id] = newSimClock(rate), p.links.NewWay()
		}
		for id := uint64(1); id <= uint64(s.Replicas); id++ {
			p.start(t, id)
		}
		for id := range p.ways {
			p.connect(step{On: id})
			p.startClient(id, 10*time.Second)
		}
		defer p.close()
		begin := time.Now()
		for _, x := range s.steps {
			// Not at the same moment as others: what happens at once is in no order.
			at := time.Duration(x.At)*time.Millisecond + time.Duration(p.sim.Dice(uint64(x.At), uint64(x.ID), x.On, uint64(len(x.Do))).IntN(int(time.Millisecond)))
			time.Sleep(at - time.Since(begin))
			p.do(t, x)
			if p.audit.verdict() != nil {
				break
			}
		}
		broken, done = p.end(t), p.done
	})
	return done, broken
}

func (p *stage) start(t *testing.T, id uint64) {
	p.clocks[id].thaw()
	p.links.Hold(id, false)
	o := p.sim.options(id)
	fleeting(&o)
	o.clock, o.trust = p.clocks[id], p.clocks[id].trust
	if p.Seed%2 == 0 {
		o.Quotas = soakQuotas
	}
	o.Groups = len(p.audit)
	n := p.sim.open(t, o)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[id] = n
}

// soakQuotas are now and then too small for what a script asks for.
var soakQuotas = []Quota{{Rate: 20, Burst: 40, Holds: 60, Waiters: 40}, {Prefix: "d", Holds: 20}, {PerSession: true, Holds: 12},
	{Prefix: "do", PerSession: true, Waiters: 4}}

// crash ends a process. One that ends silently does so as with its machine.
func (p *stage) crash(id uint64, silent bool) {
	p.mu.Lock()
	n := p.nodes[id]
	p.nodes[id] = nil
	p.mu.Unlock()
	if n != nil {
		p.clocks[id].thaw()
		p.links.Hold(id, silent)
		_ = n.Close()
	}
}

func (p *stage) close() {
	for range 2 { // a client may have come meanwhile
		for id := range p.clocks {
			p.crash(id, false)
		}
		p.clients.Wait()
	}
	p.links.Served.Wait()
	p.sim.Each(func(s *simlog.Sim) { s.Strays.Wait() })
}

func (p *stage) node(id uint64) *Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[id]
}

// do does one step: a fault at once, a call in a goroutine of its own.
func (p *stage) do(t *testing.T, x step) {
	if x.On != 0 && p.clocks[x.On] == nil {
		return
	}
	if p.fault(t, x) {
		p.did(x.Do)
		return
	}
	if n := p.node(x.On); n != nil {
		if wrong := n.miscounted(); wrong != "" {
			p.audit.object("%s", wrong)
		}
	}
	p.clients.Go(func() {
		if p.call(x) {
			p.did(x.Do)
		}
	})
}

func (p *stage) did(what string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done[what]++
}

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// fault does a step that befalls a replica or all of them, and reports whether it was
// one.
func (p *stage) fault(t *testing.T, x step) bool {
	if isClient(x.On) {
		return p.clientFault(x)
	}
	s, c, r := p.sim, p.clocks[x.On], x.On
	switch x.Do {
	case "enter", "remove":
		if id := uint64(x.N); x.Do == "enter" && p.node(id) == nil && !s.Peers.Removed(id) {
			p.start(t, id) // before it is a member, as it may be
		}
		return false
	}
	if x.On != 0 && !s.Has(r) {
		return false // it never came
	}
	switch x.Do {
	case "lead":
		all := s.All(1)
		s := all[x.At%len(all)]
		s.Alter(func() {
			if s.Replicas[r].Connected() && s.Votes[r] && s.Leader != r {
				s.Lead(r)
			}
		})
	case "cut":
		s.Cut(r)
	case "mute":
		s.Mute(r, true)
	case "pause":
		s.Pause(r, true)
	case "freeze":
		c.freeze()
		p.links.Hold(r, true)
		s.AlterAll(func(s *simlog.Sim) { s.Replicas[r].Cut, s.Replicas[r].Paused = true, true })
	case "thaw":
		// It acts before it hears what became of the others.
		c.thaw()
		time.Sleep(time.Duration(p.sim.Dice(uint64(x.At), r).IntN(int(5 * time.Millisecond))))
		fallthrough
	case "join":
		p.links.Hold(r, false)
		s.AlterAll(func(s *simlog.Sim) { s.Replicas[r].Cut, s.Replicas[r].Mute, s.Replicas[r].Paused = false, false, false })
	case "crash":
		p.crash(r, x.At%2 == 0)
	case "start":
		if p.node(r) == nil && !s.Peers.Removed(r) {
			p.start(t, r)
		}
	case "sleep", "rate", "wall":
		p.clockFault(x)
	case "weather":
		part := func(percent int) float64 { return float64(percent) / 100 }
		s.AlterAll(func(s *simlog.Sim) {
			s.Faults = simlog.Faults{Drop: part(x.Drop), Duplicate: part(x.Twice), Late: part(x.Late), Snapshot: part(x.Skip),
				Delay: ms(x.Delay), Stray: 5 * time.Second}
		})
	default:
		return false
	}
	return true
}

// clockFault does something to the clock of a process.
func (p *stage) clockFault(x step) {
	switch c := p.clocks[x.On]; x.Do {
	case "sleep":
		c.set(func() { c.slept += ms(x.For) })
	case "rate":
		c.setRate(x.N)
	case "wall":
		c.set(func() { c.wall = ms(x.N) })
	}
}

// awake waits while the processes of a node's machine are frozen.
func awake(n *Node) { n.clk.(*simClock).awake() }

// call makes a caller's call, and reports whether it was made.
func (p *stage) call(x step) bool {
	p.mu.Lock()
	h, s, n := p.holds[x.ID], p.sessions[x.ID], p.nodes[x.On]
	if x.Session != 0 {
		s = p.sessions[x.Session]
	}
	p.mu.Unlock()
	if h != nil && x.Do != "force" {
		n = h.session.n
	} else if s != nil && x.Do == "close" {
		n = s.n
	}
	if n == nil {
		return false
	}
	awake(n)
	ctx, cancel := context.WithTimeout(context.Background(), ms(x.For))
	defer cancel()
	switch x.Do {
	case "open":
		p.open(ctx, n, x)
	case "acquire":
		p.acquire(ctx, n, x)
	case "fast":
		p.takeFast(ctx, n, x)
	case "move":
		moveSlots(ctx, n, uint64(x.N))
	case "describe":
		from := p.audit.now()
		if info, err := n.Describe(ctx, x.Names[0]); err == nil {
			got := infoText(info)
			p.audit.seen(x.Names[0], from, fmt.Sprintf("process %d shows %q", x.On, got), func(text string) bool { return text == got })
		}
	case "enter":
		_ = n.Admin().AddReplica(ctx, uint64(x.N), simlog.Address(uint64(x.N)))
	case "remove":
		_ = n.Admin().RemoveReplica(ctx, uint64(x.N))
	case "resize":
		_ = n.Admin().Resize(ctx, x.Names[0], x.N)
	case "yield":
		_ = n.Admin().RequestYield(ctx, x.Names[0], Audit{By: "somebody", Reason: "test"})
	case "claim":
		p.claim(ctx, n, x)
	case "evict":
		if s := p.session(x.ID); s != nil {
			p.audit.forcing(nil, s.id)
			_ = n.Admin().ForceClose(ctx, s.id, Audit{By: "somebody", Reason: "test"})
		}
	case "close":
		if s == nil {
			return false
		}
		_ = s.Close(ctx)
	case "force":
		if h == nil {
			return false
		}
		p.audit.forcing(h, sessions.ID{})
		_ = n.Admin().ForceRelease(ctx, h.Name(), h.TokenFor(h.Name()), Audit{By: "somebody", Reason: "test"})
	default:
		if h == nil {
			return false
		}
		p.withHold(ctx, h, x)
	}
	return true
}

func (p *stage) session(id int) *Session {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sessions[id]
}

func (p *stage) open(ctx context.Context, n *Node, x step) {
	s, err := n.OpenSession(ctx, TTL(ms(x.N)))
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sessions[x.ID] = s
}

func (p *stage) claim(ctx context.Context, n *Node, x step) {
	won, _ := n.ClaimTick(ctx, x.Names[0], int64(x.N))
	if !won {
		return
	}
	p.mu.Lock()
	again := p.claimed[int64(x.N)]
	p.claimed[int64(x.N)] = true
	p.mu.Unlock()
	if again {
		p.audit.object("tick %d was given to two callers", x.N)
	}
}

// withHold makes a call about a hold.
func (p *stage) withHold(ctx context.Context, h *Hold, x step) {
	switch x.Do {
	case "release":
		p.release(ctx, h)
	case "downgrade":
		p.audit.mayShare(h)
		_ = h.Downgrade(ctx)
	case "value":
		_ = h.SetValue(ctx, strconv.Itoa(x.At))
	case "validate":
		from := p.audit.now()
		if h.Validate(ctx) == nil {
			p.audit.held(h, from)
		}
	case "hand over":
		info, err := h.session.n.Describe(ctx, h.name)
		if err == nil && x.N < len(info.Waiters) {
			_ = h.HandOver(ctx, info.Waiters[x.N].Session)
		}
	}
}

func (p *stage) release(ctx context.Context, h *Hold) {
	err := h.Release(ctx)
	if m := h.more.Load(); err == nil && (m == nil || m.minHold == 0) && h.state() != claimReturned {
		p.audit.freed(h)
	}
}

// options are what a step asks for.
func (x step) options() (opts []AcquireOption) {
	switch x.Mode {
	case "shared":
		opts = append(opts, Shared())
	case "counted":
		opts = append(opts, Limit(x.Of), Permits(x.N))
	}
	if x.MaxHold > 0 {
		opts = append(opts, MaxHold(ms(x.MaxHold)))
	}
	if x.MinHold > 0 {
		opts = append(opts, MinHold(ms(x.MinHold)))
	}
	if x.Linger > 0 {
		opts = append(opts, Linger(ms(x.Linger)))
	}
	if x.Delay > 0 {
		opts = append(opts, LockDelay(ms(x.Delay)))
	}
	return opts
}

func (p *stage) acquire(ctx context.Context, n *Node, x step) {
	from := p.audit.now()
	h, err := acquireFor(ctx, n, p.session(x.Session), x)
	var held *HeldError
	switch {
	case err == nil:
	case x.Try && errors.As(err, &held):
		if (held.Name == "pool" || len(x.Names) == 1) && !p.audit.grantedAfter(held.Name, from) {
			p.audit.seen(held.Name, from, "refused as held", func(text string) bool { return text != "" })
		}
		return
	default:
		p.expected(ctx, err)
		return
	}
	awake(h.session.n)
	countFromMemory(h)
	p.audit.handed(h, x.Mode == "shared")
	p.mu.Lock()
	p.holds[x.ID] = h
	p.mu.Unlock()
	if x.Keep == 0 {
		return
	}
	t := time.NewTimer(ms(x.Keep))
	defer t.Stop()
	select {
	case <-h.Done():
	case <-t.C:
	}
	awake(h.session.n)
	ctx, cancel := context.WithTimeout(context.Background(), ms(x.For))
	defer cancel()
	p.release(ctx, h)
}

func acquireFor(ctx context.Context, n *Node, s *Session, x step) (*Hold, error) {
	type taker interface {
		locker
		AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error)
		TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error)
	}
	var on taker = n
	if s != nil {
		on = s
	}
	switch {
	case x.Try && len(x.Names) > 1:
		return on.TryAcquireAll(ctx, x.Names)
	case x.Try:
		return on.TryAcquire(ctx, x.Names[0], x.options()...)
	case len(x.Names) > 1:
		return on.AcquireAll(ctx, x.Names)
	}
	return on.Acquire(ctx, x.Names[0], x.options()...)
}

// expected checks that an acquire failed for a reason that there was.
func (p *stage) expected(ctx context.Context, err error) {
	for _, want := range []error{ErrClosed, ErrSessionExpired, ErrSessionClosed, ErrRevoked, ErrRemoved, ErrMode, ErrPermits, ErrQuota} {
		if errors.Is(err, want) {
			return
		}
	}
	if ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		p.audit.object("acquire: unexpected error: %w", err)
	}
}

// end heals everything, ends what clients still have, and looks for what is left.
func (p *stage) end(t *testing.T) error {
	p.sim.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{} })
	for id, c := range p.clocks {
		c.thaw()
		p.links.Hold(id, false)
		if isClient(id) {
			p.ways[id].Hold(false)
			p.connect(step{On: id})
		} else if p.node(id) == nil && p.sim.Has(id) && !p.sim.Peers.Removed(id) {
			p.start(t, id)
		}
	}
	p.sim.Heal()
	p.clients.Wait()
	p.sim.Each(func(s *simlog.Sim) { s.Strays.Wait() })
	if err := p.complete(); err != nil {
		return err
	}
	for id := range p.ways { // the feature level rises once all changes of the members are complete
		p.startClient(id, time.Minute)
	}
	p.clients.Wait()
	if err := p.audit.verdict(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, h := range p.holds {
		if err := h.Release(ctx); err != nil && !errors.Is(err, ErrLost) && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrRemoved) {
			return fmt.Errorf("at the end: release %q: %w", h.Name(), err)
		}
	}
	for _, s := range p.sessions {
		if err := s.Close(ctx); err != nil && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrRemoved) {
			return fmt.Errorf("at the end: close %s: %w", s.ID(), err)
		}
	}
	p.sim.Each((*simlog.Sim).MoveLeader)
	if err := judgedBy("at the end", func() { goesOn(judgeT{}, p.nodes) }); err != nil {
		return err
	}
	if err := p.clientsEnd(ctx); err != nil {
		return err
	}
	left := "?"
	for until := time.Now().Add(4 * patience); left != "" && time.Now().Before(until); time.Sleep(50 * time.Millisecond) {
		left = leftOver(p.nodes) // slots of the fast tier are kept for a while
	}
	if left != "" {
		return fmt.Errorf("left at the end: %s", left)
	}
	return p.audit.verdict()
}

// complete ends what changes of the members were begun, as whoever began them would, and
// closes the nodes of those that are not in the cluster.
func (p *stage) complete() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var any *Node
	for id, n := range p.nodes {
		if in, _ := p.sim.Memberships(id); n != nil && !isClient(id) && in == len(p.audit) {
			any = n
		}
	}
	for id := range p.clocks {
		if isClient(id) {
			continue
		}
		var err error
		switch in, out := p.sim.Memberships(id); {
		case in == len(p.audit):
			continue
		case in > 0 && out > 0:
			err = any.Admin().RemoveReplica(ctx, id)
		case in > 0:
			err = any.Admin().AddReplica(ctx, id, simlog.Address(id))
		}
		if err != nil {
			return fmt.Errorf("at the end: a change of replica %d: %w", id, err)
		}
		if in, _ := p.sim.Memberships(id); in == 0 {
			p.crash(id, false)
			delete(p.nodes, id)
		}
	}
	return nil
}

// TestSimulation plays scripts from fixed seeds. QUORUMLOCK_SEED=n plays that one;
// QUORUMLOCK_SCRIPT=file plays the script in a file, which need not be from a seed;
// go run ./internal/soak plays for as long as one likes.
func TestSimulation(t *testing.T) {
	if file := os.Getenv("QUORUMLOCK_SCRIPT"); file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		s, err := parseScript(text)
		if err != nil {
			t.Fatal(err)
		}
		judge(t, s)
		return
	}
	did := map[string]int{}
	playSeeds(t, testenv.Sized(48, 12), 12*time.Second, func(t *testing.T, seed uint64) (steps int) {
		for what, n := range judge(t, newScript(seed)) {
			did[what] += n
			steps += n
		}
		return steps
	})
	t.Logf("steps: %v", did)
}

// shrinkFor is how long a script that breaks a promise is made shorter.
const shrinkFor = 30 * time.Second

// judge plays a script, and if a promise is broken says so with what replays it.
func judge(t *testing.T, s *script) map[string]int {
	done, broken := play(t, s)
	if broken == nil {
		return done
	}
	short := shrink(s, shrinkFor, func(s *script) bool {
		_, again := play(t, s)
		if again != nil {
			broken = again
		}
		return again != nil
	})
	t.Errorf("seed %d: %v\n%s=%d plays all of it; QUORUMLOCK_SCRIPT=file these %d of %d steps:\n%s",
		s.Seed, broken, seedVar, s.Seed, len(short.steps), len(s.steps), short)
	return done
}
