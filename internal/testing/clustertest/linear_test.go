package clustertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A lockState is what the model knows of one name: a mutex whose grants carry
// tokens that grow.
//
// What a caller cannot know is modelled as late as possible. A hold whose end was
// not confirmed (it was lost, or its release went on in the background) becomes
// soft: it may go at any moment from then on, and whatever needs it gone may take
// it that it has. A call that ended without an answer is a ghost: its acquire may
// take effect at any later moment and be given back at any moment after that, so a
// ghost needs no step of its own. It shows when somebody sees a holder with a token
// that no call returned. Both choices allow every later step that an earlier end
// or no effect at all would have allowed, so nothing right is called wrong, and no
// step of the model has two outcomes.
type lockState struct {
	last, holder fencing.Token
	by           uint64 // the replica or client that has it
	soft         bool
	ghosts       ghosts
}

// ghosts are counted by replica, and behind those by client.
type ghosts [9]uint8

type lockOpKind uint8

const (
	opGrant  lockOpKind = iota // an acquire or a try that returned a hold
	opFree                     // a release that was confirmed
	opSoften                   // a hold that may go from now on
	opGhost                    // an acquire that ended without an answer, from its call on
	opHeld                     // a try that was refused
	opSeen                     // who holds, as Describe or a refusal says
)

type lockOp struct {
	kind    lockOpKind
	name    string
	token   fencing.Token // opSeen: zero for nobody
	replica uint64
	ghost   bool // opSeen: no call returned this token
}

func (k lockOpKind) String() string {
	return [...]string{"grant", "free", "soften", "ghost", "held", "seen"}[k]
}

func (o lockOp) String() string {
	return fmt.Sprintf("%s %s token %s replica %d ghost %v", o.kind, o.name, o.token, o.replica, o.ghost)
}

var lockModel = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byName := make(map[string][]porcupine.Operation)
		for _, op := range ops {
			name := op.Input.(lockOp).name
			byName[name] = append(byName[name], op)
		}
		var parts [][]porcupine.Operation
		for _, part := range byName {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return lockState{} },
	Step: func(state, input, _ any) (bool, any) {
		s, op := state.(lockState), input.(lockOp)
		ok := s.step(op)
		return ok, s
	},
}

func (s *lockState) step(op lockOp) bool {
	free := s.holder == 0 || s.soft
	switch op.kind {
	case opGrant:
		if !free || op.token <= s.last {
			return false
		}
		s.last, s.holder, s.by, s.soft = op.token, op.token, op.replica, false
	case opFree:
		if s.holder != op.token {
			return false
		}
		s.holder, s.soft = 0, false
	case opSoften:
		if s.holder != op.token {
			return false
		}
		s.soft = true
	case opGhost:
		s.ghosts[op.replica]++
	case opHeld:
		return s.holder != 0 || s.ghosts != ghosts{}
	case opSeen:
		return s.see(op, free)
	}
	return true
}

func (s *lockState) see(op lockOp, free bool) bool {
	switch {
	case op.token == 0:
		s.holder, s.soft = 0, false
		return free
	case s.holder == op.token:
		return true
	case !op.ghost || !free || op.token <= s.last || s.ghosts[op.replica] == 0:
		return false
	}
	s.ghosts[op.replica]--
	s.last, s.holder, s.by, s.soft = op.token, op.token, op.replica, true
	return true
}

// A history is what the callers of a run saw. Its clock counts: it orders events as
// they happened even when no time passes between them.
type history struct {
	clock atomic.Int64

	mu    sync.Mutex
	ops   []porcupine.Operation
	known map[grantKey]uint64 // grants that calls returned, and on which replica
	lives []life
}

// A life is a span in which a hold was certainly trusted by its holder.
type life struct {
	name     string
	token    fencing.Token
	by       sessions.ID // its process: Seq is 0
	from, to int64
}

// A grantKey names a grant: two of different groups may have the same token.
type grantKey struct {
	name  string
	token fencing.Token
}

func newHistory() *history { return &history{known: make(map[grantKey]uint64)} }

func (h *history) now() int64 { return h.clock.Add(1) }

func (h *history) add(call, ret int64, op lockOp) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{ClientId: len(h.ops), Input: op, Call: call, Return: ret})
	if op.kind == opGrant {
		h.known[grantKey{op.name, op.token}] = op.replica
	}
}

// check returns what is wrong with the history.
func (h *history) check() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	granted := 0
	for i := range h.ops {
		op := h.ops[i].Input.(lockOp)
		if op.kind == opGrant {
			granted++
		}
		if op.kind != opSeen || op.token == 0 {
			continue
		}
		replica, known := h.known[grantKey{op.name, op.token}]
		if known && replica != op.replica {
			return fmt.Errorf("token %s was granted on replica %d and seen as of %d", op.token, replica, op.replica)
		}
		op.ghost = !known
		h.ops[i].Input = op
	}
	if granted != len(h.known) {
		return fmt.Errorf("%d grants carry %d different tokens", granted, len(h.known))
	}
	if err := h.overlap(); err != nil {
		return err
	}
	for _, part := range lockModel.Partition(h.ops) {
		switch porcupine.CheckOperationsTimeout(lockModel, part, time.Minute) {
		case porcupine.Illegal:
			return fmt.Errorf("not linearizable:%s", inOrder(part))
		case porcupine.Unknown:
			return errors.New("the history could not be judged in a minute")
		}
	}
	return nil
}

// inOrder shows what was done with a name, in the order in which it was begun.
func inOrder(ops []porcupine.Operation) string {
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	var b strings.Builder
	for _, op := range ops {
		fmt.Fprintf(&b, "\n%6d to %6d: %v", op.Call, op.Return, op.Input)
	}
	return b.String()
}

// A mix is how many operations of each kind there were.
type mix map[string]int

func (m mix) add(h *history) {
	for _, op := range h.ops {
		m[op.Input.(lockOp).kind.String()]++
	}
}

// overlap looks for two holders of one name at the same time, each trusting its
// own hold.
func (h *history) overlap() error {
	slices.SortFunc(h.lives, func(a, b life) int { return int(a.from - b.from) })
	last := make(map[string]life)
	for _, l := range h.lives {
		if before, ok := last[l.name]; ok && before.to > l.from && (before.token != l.token || before.by != l.by) {
			return fmt.Errorf("%q has two holders: token %s until %d, token %s from %d", l.name, before.token, before.to, l.token, l.from)
		}
		if l.to > last[l.name].to {
			last[l.name] = l
		}
	}
	return nil
}

// A caller makes calls on one replica and records them.
type caller struct {
	h       *history
	t       *testing.T
	rng     *rand.Rand
	replica uint64
	node    func() *quorumlock.Node
	scale   time.Duration // what the spans of the program are counted in
}

// take acquires or tries, keeps the lock for a while and gives it back.
func (c *caller) take(ctx context.Context, on simtest.Locker, name string) {
	var opts []quorumlock.AcquireOption
	if c.rng.IntN(2) == 0 {
		opts = append(opts, lingers)
	}
	ctx, cancel := context.WithTimeout(ctx, c.span(1, 100))
	defer cancel()
	c.takeWith(ctx, on, name, opts)
}

func (c *caller) takeWith(ctx context.Context, on simtest.Locker, name string, opts []quorumlock.AcquireOption) {
	try := c.rng.IntN(3) == 0
	call := c.h.now()
	acquire := on.Acquire
	if try {
		acquire = on.TryAcquire
	}
	hold, err := acquire(ctx, name, opts...)
	ret := c.h.now()
	if err == nil {
		c.h.add(call, ret, lockOp{kind: opGrant, name: name, token: hold.Token(), replica: c.replica})
		c.keep(hold, call)
		if opts != nil && ctx.Err() == nil && c.rng.IntN(4) > 0 {
			c.takeWith(ctx, on, name, opts) // at once again
		}
		return
	}
	var held *quorumlock.HeldError
	if try && errors.As(err, &held) {
		c.h.add(call, ret, lockOp{kind: opHeld, name: name})
		c.saw(call, ret, name, held.Holders)
		return
	}
	c.checkError(ctx, err)
	c.h.add(call, call, lockOp{kind: opGhost, name: name, replica: c.replica})
}

// checkError checks that a call ended for a reason that it may have.
func (c *caller) checkError(ctx context.Context, err error) {
	for _, want := range []error{quorumlock.ErrClosed, quorumlock.ErrTakenOver, quorumlock.ErrSessionExpired, quorumlock.ErrSessionClosed} {
		if errors.Is(err, want) {
			return
		}
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return
	}
	c.t.Errorf("replica %d: unexpected error: %v", c.replica, err)
}

// lingers is what a part of the calls ask for.
var lingers = quorumlock.Linger(400 * time.Millisecond)

func (c *caller) saw(call, ret int64, name string, holders []quorumlock.Holder) {
	for _, h := range holders {
		if h.Lingers {
			continue // nobody knows from afar whether it is in use: see modeKept
		}
		owner := h.Replica
		if sessions.IsClient(owner) {
			_, _ = fmt.Sscanf(h.Owner, "owner-%d", &owner)
		}
		if h.Owner != fmt.Sprintf("owner-%d", owner) || h.Session.Replica != h.Replica {
			c.t.Errorf("holder %+v has another's name", h)
		}
		c.h.add(call, ret, lockOp{kind: opSeen, name: name, token: h.Token, replica: owner})
	}
}

// keep looks at the hold for a while, and then releases it unless it is lost. asked is when its acquire began.
func (c *caller) keep(hold *quorumlock.Hold, asked int64) {
	id := hold.Session().ID()
	l := life{name: hold.Name(), token: hold.Token(), by: sessions.ID{Replica: id.Replica, Epoch: id.Epoch}}
	entered := c.h.now()
	seen := lastHeld(hold, asked, entered)
	looks := c.rng.IntN(12)
	if c.rng.IntN(16) == 0 {
		looks = 400
	}
	for range looks {
		now := c.h.now()
		if hold.Err() != nil {
			break
		}
		seen, l.to = now, now
		if l.from == 0 {
			l.from = c.h.now()
		}
		select {
		case <-hold.Done():
		case <-time.After(c.scale):
		}
	}
	if l.to > l.from && l.from > 0 {
		c.h.mu.Lock()
		c.h.lives = append(c.h.lives, l)
		c.h.mu.Unlock()
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.span(1, 40))
	defer cancel()
	if c.rng.IntN(4) == 0 {
		cancel()
	}
	call := c.h.now()
	err := hold.Release(ctx)
	op := lockOp{kind: opFree, name: hold.Name(), token: hold.Token(), replica: c.replica}
	switch {
	case err == nil:
		c.h.add(call, c.h.now(), op)
		return
	case errors.Is(err, quorumlock.ErrLost):
		call = seen
	case errors.Is(err, quorumlock.ErrClosed), errors.Is(err, quorumlock.ErrTakenOver), ctx.Err() != nil && errors.Is(err, ctx.Err()):
	default:
		c.t.Errorf("release: unexpected error: %v", err)
	}
	op.kind = opSoften
	c.h.add(call, max(call, entered), op)
}

// lastHeld returns the last moment before which a new hold was certainly not lost. It may be lost, and the lock granted
// to another, before its caller runs again.
func lastHeld(hold *quorumlock.Hold, asked, now int64) int64 {
	if hold.Err() != nil {
		return asked
	}
	return now
}

func (c *caller) describe(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, c.span(20, 60))
	defer cancel()
	call := c.h.now()
	info, err := c.node().Describe(ctx, name)
	ret := c.h.now()
	switch {
	case err != nil:
		c.checkError(ctx, err)
	case len(info.Holders) == 0:
		c.h.add(call, ret, lockOp{kind: opSeen, name: name})
	default:
		c.saw(call, ret, name, info.Holders)
	}
}

// span is a random span of the program.
func (c *caller) span(least, most int) time.Duration {
	return time.Duration(least+c.rng.IntN(most-least)) * c.scale
}

// run makes steps calls on one of names each, on the node's session or on one of
// its own.
func (c *caller) run(ctx context.Context, steps int, names []string) {
	var own *quorumlock.Session
	for range steps {
		if ctx.Err() != nil {
			break
		}
		name := names[c.rng.IntN(len(names))]
		switch c.rng.IntN(10) {
		case 0, 1, 2:
			c.describe(ctx, name)
		case 3:
			if own != nil {
				c.close(own)
			}
			own = c.open(ctx)
		case 4, 5, 6:
			if own != nil {
				c.take(ctx, own, name)
				continue
			}
			fallthrough
		default:
			c.take(ctx, c.node(), name)
		}
	}
	if own != nil {
		c.close(own)
	}
}

func (c *caller) open(ctx context.Context) *quorumlock.Session {
	ctx, cancel := context.WithTimeout(ctx, c.span(10, 40))
	defer cancel()
	s, err := c.node().OpenSession(ctx)
	if err != nil {
		c.checkError(ctx, err)
		return nil
	}
	return s
}

func (c *caller) close(s *quorumlock.Session) {
	ctx, cancel := context.WithTimeout(context.Background(), c.span(10, 40))
	defer cancel()
	if err := s.Close(ctx); err != nil {
		c.checkError(ctx, err)
	}
}

// Histories are those of a fenced mutex on the real engine, whose messages are dropped, repeated, delayed and
// cut off, whose leader changes, and who brings up by snapshots those who lag.
func TestLinearizableReal(t *testing.T) {
	testenv.SkipRealTime(t)
	seed := testenv.Seed(t)
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Members(5), simtest.Fleeting, testcluster.SnapshotEvery(200), func(o *quorumlock.Options) { o.Owner = fmt.Sprintf("owner-%d", o.ReplicaID) }).Up()
	rng := rand.New(rand.NewPCG(seed, 0))
	ops, kinds := 0, make(mix)
	rounds, span := uint64(2), time.Duration(0)
	if os.Getenv(testenv.LongVar) != "" {
		span = time.Minute
	}
	end := time.Now().Add(span)
	for round := uint64(0); round < rounds || time.Now().Before(end); round++ {
		h := newHistory()
		names := make([]string, 12)
		for i := range names {
			names[i] = fmt.Sprintf("%d-%d", round, i)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var calls, nemesis sync.WaitGroup
		for _, id := range c.IDs() {
			for k := range uint64(8) {
				caller := &caller{
					h: h, t: t, rng: rand.New(rand.NewPCG(seed, 1000*round+10*id+k)), replica: id,
					node: func() *quorumlock.Node { return c.Replica(id).Node }, scale: 5 * time.Millisecond,
				}
				calls.Go(func() { caller.run(ctx, 8, names) })
			}
		}
		nemesis.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case <-time.After(time.Duration(rng.IntN(500)) * time.Millisecond):
				}
				trouble(c, ctx, rng)
				if rng.IntN(2) == 0 {
					c.Faults.Heal()
				}
			}
		})
		calls.Wait()
		cancel()
		nemesis.Wait()
		c.Faults.Heal()
		c.LockOnAll()
		simtest.Settled(t, c.ByID())
		if err := h.check(); err != nil {
			t.Fatalf("%v: seed %d (%s replays it, but not the engine's own timing)", err, seed, testenv.SeedVar)
		}
		ops += len(h.ops)
		kinds.add(h)
	}
	t.Logf("%d operations: %v", ops, kinds)
}

// trouble does one thing to the network or the leader.
func trouble(c *testcluster.Cluster, ctx context.Context, rng *rand.Rand) {
	id := uint64(1 + rng.IntN(5))
	other := 1 + id%5
	switch rng.IntN(9) {
	case 0, 1, 2:
		if leader, _ := probe.Engine(c.Replica(id).Node, 0).Leader(); leader != 0 {
			ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			defer cancel()
			_ = probe.Engine(c.Replica(leader).Node, 0).Transfer(ctx, 1+leader%5) // it may well fail
		}
	case 3:
		c.Faults.Isolate(id)
	case 4:
		if leader, _ := probe.Engine(c.Replica(id).Node, 0).Leader(); leader != 0 {
			c.Faults.Isolate(leader)
		}
	case 5:
		c.Faults.Cut(id, other)
	case 6:
		c.Faults.CutOneWay(id, other)
	default:
		c.Faults.Chaos(0.05, 0.1, 10*time.Millisecond)
	}
}
