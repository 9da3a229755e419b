package lockfsm

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A crowd makes up what processes say: mostly what they would, and often enough
// what comes late, twice, too early, from a life that is over, or for no reason.
type crowd struct {
	rnd     *rand.Rand
	level   byte      // it says nothing that needs more
	epoch   [4]uint64 // by replica, from 1
	batch   [4]uint64
	renewal [4]uint64
	hold    [4]uint64
	number  uint64                 // of a claim of a numbered session
	hosted  map[uint64]uint64      // the last renewal of each process that was enrolled
	asked   map[[3]uint64]askedFor // by replica, epoch, number
	limits  map[string]uint64      // of counted locks, as they were last seen
	ticks   map[string]int64       // of jobs, the next to be claimed
	grants  []Effect               // seen last
	last    fencing.Token          // granted
	times   []Effect               // begun last
	live    []sessions.ID
	claims  []claimKey // that hold or wait
	sent    []*wire.Entry
}

type askedFor struct {
	session uint64
	name    string // the first
}

type claimKey struct {
	session sessions.ID
	hold    uint64
}

func newCrowd(rnd *rand.Rand) *crowd {
	return &crowd{rnd: rnd, level: wire.Version, hosted: map[uint64]uint64{}, asked: map[[3]uint64]askedFor{}, limits: map[string]uint64{}, ticks: map[string]int64{}}
}

// crowdNames are seven names, four of which are on one page of the table.
var crowdNames = func() []string {
	names := []string{"name"}
	for i := 0; len(names) < 4; i++ {
		if name := fmt.Sprint("name ", i); PageOf(Hash(name)) == PageOf(Hash(names[0])) {
			names = append(names, name)
		}
	}
	return append(names, "a", "b", "c")
}()

// countedNames are those that are mostly used as counted locks.
var countedNames = []string{crowdNames[2], "b"}

// watch lets the crowd see what comes of what it says, so that it can refer to it.
func (c *crowd) watch(effects []Effect) {
	for _, e := range effects {
		e.Name = strings.Clone(e.Name)
		k := claimKey{e.Session, e.RequestSeq}
		if wire.IsServiceSession(e.Session) && (e.Kind == Granted || e.Kind == Queued) {
			c.asked[[3]uint64{e.Session.Replica, e.Session.Epoch, e.RequestSeq}] = askedFor{e.Session.Seq, e.Name}
		}
		switch e.Kind {
		case ClientRegistered, Renewed:
			if sessions.IsClient(e.Session.Replica) {
				c.hosted[e.Session.Replica] = e.N
			}
		case ClientForgotten:
			delete(c.hosted, e.Session.Replica)
		case Opened:
			c.live = append(c.live, e.Session)
		case Ended:
			c.live = slices.DeleteFunc(c.live, func(id sessions.ID) bool { return id == e.Session })
			c.claims = slices.DeleteFunc(c.claims, func(k claimKey) bool { return k.session == e.Session })
		case Queued:
			c.claims = append(c.claims, k)
		case Granted:
			c.last = e.Token
			c.grants = append(c.grants, e)
			c.claims = append(c.claims, k)
		case Released, Lost, Dequeued, Refused:
			c.claims = slices.DeleteFunc(c.claims, func(x claimKey) bool { return x == k })
		case TimerStarted:
			c.times = append(c.times, e)
		case Resized:
			c.limits[e.Name] = e.N
		}
	}
	c.grants = c.grants[max(0, len(c.grants)-12):]
	c.times = c.times[max(0, len(c.times)-12):]
}

func (c *crowd) chance(oneIn int) bool { return c.rnd.IntN(oneIn) == 0 }

func (c *crowd) next() *wire.Entry {
	r := 1 + c.rnd.Uint64N(3)
	if c.epoch[r] == 0 {
		return c.send(c.boot(r))
	}
	switch k := c.rnd.IntN(100); {
	case k < 12: // once more, from any time ago, but mostly from just now
		i := min(c.rnd.IntN(len(c.sent)), c.rnd.IntN(len(c.sent)))
		if c.rnd.IntN(3) > 0 {
			i = c.rnd.IntN(min(10, len(c.sent)))
		}
		return c.sent[len(c.sent)-1-i]
	case k < 13 && c.chance(3):
		return c.send(c.boot(r))
	case k < 16:
		c.renewal[r]++
		return c.send(&wire.Entry{Replica: r, Epoch: c.epoch[r], Renewal: c.renewal[r]})
	case k < 18:
		return c.send(c.expiry(r))
	case k < 32:
		return c.send(c.dues(r))
	case k < 34: // the next but one: a gap
		e := c.speech(r)
		e.Batch = c.batch[r] + 2
		return e
	}
	c.batch[r]++
	return c.send(c.speech(r))
}

func (c *crowd) send(e *wire.Entry) *wire.Entry {
	e.At = c.rnd.Int64()
	c.sent = append(c.sent, e)
	return e
}

func (c *crowd) boot(r uint64) *wire.Entry {
	c.epoch[r] += 1 + c.rnd.Uint64N(2)
	c.batch[r], c.renewal[r], c.hold[r] = 0, c.rnd.Uint64N(2), 0
	return &wire.Entry{Replica: r, Epoch: c.epoch[r], Renewal: c.renewal[r], Commands: []wire.Command{{Op: wire.Boot}}}
}

func (c *crowd) expiry(proposer uint64) *wire.Entry {
	e := &wire.Entry{Replica: proposer, Epoch: c.epoch[proposer]}
	for range 1 + c.rnd.IntN(2) {
		r := 1 + c.rnd.Uint64N(3)
		renewal := c.renewal[r]
		if renewal > 0 && c.chance(2) {
			renewal--
		}
		e.Commands = append(e.Commands, wire.Command{Op: wire.Expire, Replica: r, Epoch: c.epoch[r], Renewal: renewal, TTL: 1000 * c.rnd.Uint64N(4)})
		if hosted := slices.Sorted(maps.Keys(c.hosted)); len(hosted) > 0 && c.chance(2) {
			r := hosted[c.rnd.IntN(len(hosted))]
			e.Commands = append(e.Commands, wire.Command{Op: wire.Expire, Replica: r, Epoch: wire.ServiceClientEpoch, Renewal: c.hosted[r], TTL: 1000 * c.rnd.Uint64N(4)})
		}
	}
	return e
}

// dues says that times are over: some that run, some that did, some that never do.
func (c *crowd) dues(r uint64) *wire.Entry {
	e := &wire.Entry{Replica: r, Epoch: c.epoch[r]}
	for range 1 + c.rnd.IntN(3) {
		m := &wire.Extras{Kind: uint8(c.rnd.IntN(5))}
		d := wire.Command{Op: wire.FireTimer, RequestSeq: c.rnd.Uint64N(20), Extras: m}
		if len(c.times) > 0 && !c.chance(8) {
			seen := c.times[c.rnd.IntN(len(c.times))]
			d.RequestSeq, m.Target, m.Kind = seen.RequestSeq, seen.Session, uint8(seen.Timer)
			switch c.rnd.IntN(12) {
			case 0:
				m.Kind = uint8(c.rnd.IntN(5))
			case 1:
				d.RequestSeq++
			case 2:
				m.Target.Seq++
			}
		}
		e.Commands = append(e.Commands, d)
	}
	return e
}

func (c *crowd) speech(r uint64) *wire.Entry {
	e := &wire.Entry{Replica: r, Epoch: c.epoch[r], Batch: c.batch[r]}
	if c.chance(3) {
		c.renewal[r]++
		e.Renewal = c.renewal[r]
	}
	for range c.rnd.IntN(5) {
		e.Commands = append(e.Commands, c.command(r))
	}
	return e
}

func (c *crowd) command(r uint64) wire.Command {
	session := 1 + c.rnd.Uint64N(3)
	lives := slices.Contains(c.live, sessions.ID{Replica: r, Epoch: c.epoch[r], Seq: session})
	switch k := c.rnd.IntN(100); {
	case !lives && k < 70, k < 1:
		return wire.Command{Op: wire.Open, Session: session, TTL: 1000 * (1 + c.rnd.Uint64N(3)), Owner: fmt.Sprint("owner ", c.rnd.IntN(3))}
	case k < 3:
		return wire.Command{Op: wire.Close, Session: session}
	case k < 16:
		return c.own(r, wire.Release)
	case k < 22:
		return c.own(r, wire.WriteBack)
	case k < 27:
		return c.own(r, wire.Cancel)
	case k < 36:
		return c.own(r, wire.ConfirmGrant)
	case k < 40:
		return c.own(r, wire.Downgrade)
	case k < 45:
		return c.own(r, wire.Publish)
	case k < 51:
		return c.own(r, wire.HandOver)
	case k < 58:
		return c.puttingRight(r)
	case k < 63:
		return c.tick()
	case k < 76:
		return c.onBehalf()
	}
	return c.acquire(r, session)
}

// dispatchServiceCommand makes a command for a hosted session. There are few, and any replica speaks for each.
func (c *crowd) onBehalf() wire.Command {
	m := &wire.Extras{CallID: c.rnd.Uint64N(3)} // few, so that a cancel often names the right one
	var live []sessions.ID
	for _, id := range c.live {
		if wire.IsServiceSession(id) {
			live = append(live, id)
		}
	}
	if len(live) < 2 || c.chance(20) {
		m.Key[0] = byte(1 + c.rnd.IntN(4))
		op := wire.OpenServiceSession
		if c.level >= LevelForNumberedRequests && m.Key[0]%2 == 0 {
			op = wire.OpenNumberedServiceSession
		}
		return wire.Command{Op: op, TTL: 1000 * (1 + c.rnd.Uint64N(3)), Owner: "hosted", Extras: m}
	}
	m.Target = live[c.rnd.IntN(len(live))]
	d := wire.Command{Op: wire.ForServiceSession, Name: c.name(), RequestSeq: c.rnd.Uint64N(9), Extras: m}
	i := slices.IndexFunc(c.claims, func(k claimKey) bool { return k.session == m.Target })
	if i >= 0 && !c.chance(3) { // about what it has
		d.RequestSeq = c.claims[i].hold
		d.Name = c.asked[[3]uint64{m.Target.Replica, m.Target.Epoch, d.RequestSeq}].name
	}
	if c.chance(30) {
		m.Target.Epoch--
	}
	d.Wait = !c.chance(3)
	switch k := c.rnd.IntN(20); {
	case k < 10:
		m.Kind, d.Mode, d.MaxWaiters = uint8(wire.AcquireWithOptions), 1, c.rnd.Uint64N(12)
		if c.chance(2) { // a new number, which may overtake others or push them out of the window
			c.number += 1 + c.rnd.Uint64N(wire.WindowSize/2)
			d.RequestSeq = c.number - min(c.number-1, c.rnd.Uint64N(wire.WindowSize*3/2))
		}
		if c.chance(8) {
			m.Kind = uint8(wire.Rejoin)
		}
		switch {
		case slices.Contains(countedNames, d.Name) != c.chance(30):
			d.Mode, m.Total, m.Permits = uint8(queue.Counted), max(c.limits[d.Name], 1), 1
		case c.chance(3):
			d.Mode = uint8(c.rnd.IntN(5))
		}
		m.Delay = 1000 * c.rnd.Uint64N(2)
		m.Value = c.value(2)
	case k < 13:
		m.Kind = uint8(wire.Release)
	case k < 16:
		m.Kind, d.MaxWaiters = uint8(wire.Cancel), c.rnd.Uint64N(3)
	case k < 18:
		m.Kind, m.Delay = uint8(wire.Renew), 1000*(c.rnd.Uint64N(8)/6)
	default:
		m.Kind = uint8(c.rnd.IntN(int(wire.ForServiceSession) + 2))
	}
	return d
}

// own makes a command about an acquisition of r, mostly by the session that has it.
func (c *crowd) own(r uint64, op wire.Op) wire.Command {
	hold := 1 + c.hold[r] - min(c.hold[r], c.rnd.Uint64N(14))
	var claims []claimKey
	for _, k := range c.claims {
		if k.session.Replica == r && k.session.Epoch == c.epoch[r] {
			claims = append(claims, k)
		}
	}
	if len(claims) > 0 && !c.chance(4) {
		// The oldest are those that hold.
		hold = claims[min(c.rnd.IntN(len(claims)), c.rnd.IntN(len(claims)))].hold
	}
	asked := c.asked[[3]uint64{r, c.epoch[r], hold}]
	d := wire.Command{Op: op, Session: asked.session, RequestSeq: hold, NameHash: Hash(asked.name)}
	if c.chance(10) {
		d.Session = 1 + c.rnd.Uint64N(3)
	}
	if c.chance(20) {
		d.NameHash = Hash(c.name())
	}
	switch op {
	case wire.Downgrade:
		d.Extras = &wire.Extras{CallID: c.rnd.Uint64N(100)}
	case wire.Publish:
		d.Extras = &wire.Extras{CallID: c.rnd.Uint64N(100), Value: c.value(2)}
	case wire.WriteBack:
		d.Extras = &wire.Extras{Token: c.last - min(c.last, fencing.Token(c.rnd.Uint64N(10))), Idle: c.chance(2)}
		if c.chance(3) {
			d.Extras.Token += fencing.Token(c.rnd.Uint64N(2 * wire.TokensPerCachedLock))
		}
	case wire.HandOver:
		d.Extras = &wire.Extras{CallID: c.rnd.Uint64N(100), Target: c.heir(asked.name)}
		if c.chance(8) {
			d.Extras.Target = sessions.ID{}
		}
	}
	return d
}

// value makes a value, or none one time in so many.
func (c *crowd) value(none int) string {
	if c.chance(none) {
		return ""
	}
	return fmt.Sprint("value ", c.rnd.IntN(3))
}

// heir chooses a session: mostly one that has or wants the name.
func (c *crowd) heir(name string) sessions.ID {
	var want []sessions.ID
	for _, k := range c.claims {
		if c.asked[[3]uint64{k.session.Replica, k.session.Epoch, k.hold}].name == name {
			want = append(want, k.session)
		}
	}
	if len(want) > 0 && !c.chance(5) {
		return want[c.rnd.IntN(len(want))]
	}
	r := 1 + c.rnd.Uint64N(3)
	return sessions.ID{Replica: r, Epoch: c.epoch[r], Seq: 1 + c.rnd.Uint64N(4)}
}

// tick makes a claim of a tick: mostly of the next one or of the one that was claimed
// last, and by few calls, so that one comes twice. Now and then a job is forgotten.
func (c *crowd) tick() wire.Command {
	job := []string{"job", "a"}[c.rnd.IntN(2)] // one has the name of a lock
	d := wire.Command{Op: wire.ClaimTick, Name: job, Extras: &wire.Extras{CallID: c.rnd.Uint64N(3)}}
	if c.chance(10) {
		d.Op = wire.ForgetJob
		return d
	}
	if c.chance(3) {
		c.ticks[job]++
	}
	d.Extras.Tick = c.ticks[job] - int64(c.rnd.IntN(2))
	if c.chance(30) {
		d.Extras.Tick = c.rnd.Int64N(9) - 4
	}
	return d
}

func (c *crowd) name() string { return crowdNames[c.rnd.IntN(len(crowdNames))] }

// puttingRight makes a command about locks and sessions of anybody's.
func (c *crowd) puttingRight(r uint64) wire.Command {
	m := &wire.Extras{CallID: c.rnd.Uint64N(100), By: fmt.Sprint("ops ", c.rnd.IntN(3)), Reason: "because"}
	d := wire.Command{Name: c.name(), Extras: m}
	switch k := c.rnd.IntN(10); {
	case k < 3:
		d.Op, m.By, m.Reason = wire.Resize, "", ""
		if !c.chance(5) {
			d.Name = countedNames[c.rnd.IntN(len(countedNames))]
		}
		m.Total = c.rnd.Uint64N(6)
		if c.chance(20) {
			m.Total = wire.MaxPermits + c.rnd.Uint64N(2)
		}
	case k < 7:
		d.Op, m.Token = wire.Revoke, fencing.Token(c.rnd.Uint64N(10))
		if len(c.grants) > 0 && !c.chance(8) {
			seen := c.grants[c.rnd.IntN(len(c.grants))]
			d.Name, m.Token = seen.Name, seen.Token
			if c.chance(6) {
				m.Token++
			}
		}
	case k < 8:
		s := 1 + c.rnd.Uint64N(3)
		d = wire.Command{Op: wire.Evict, Extras: m}
		m.Target = sessions.ID{Replica: s, Epoch: c.epoch[s], Seq: 1 + c.rnd.Uint64N(4)}
	default:
		d.Op = wire.RequestYield
	}
	return d
}

// acquire makes an acquire, or a take in any mode.
func (c *crowd) acquire(r, session uint64) wire.Command {
	hold := 1 + c.hold[r] - min(c.hold[r], c.rnd.Uint64N(12))
	if !c.chance(20) {
		c.hold[r]++
		hold = c.hold[r]
	}
	a := wire.Command{Op: wire.Acquire, Session: session, RequestSeq: hold, Name: c.name(),
		Mode: 1, Wait: c.rnd.IntN(4) > 0, MaxWaiters: c.rnd.Uint64N(12)}
	if c.chance(50) {
		a.Mode = uint8(c.rnd.IntN(5))
	}
	first := a.Name
	if !c.chance(4) {
		c.take(&a)
		first = a.Extras.Names[0]
	}
	c.asked[[3]uint64{r, c.epoch[r], hold}] = askedFor{session, first}
	return a
}

// take makes a take of an acquire.
func (c *crowd) take(a *wire.Command) {
	m := &wire.Extras{Names: []string{a.Name}, MaxWaitsPerSession: c.rnd.Uint64N(20)}
	if c.chance(4) {
		m.Value = c.value(9)
	}
	counted := slices.Contains(countedNames, a.Name) != c.chance(30)
	switch k := c.rnd.IntN(10); {
	case counted:
		a.Mode = uint8(queue.Counted)
		m.Total = c.limits[a.Name]
		if m.Total == 0 || c.chance(12) {
			m.Total = 1 + c.rnd.Uint64N(4)
			c.limits[a.Name] = m.Total
		}
		m.Permits = 1 + c.rnd.Uint64N(m.Total)
	case k < 4:
		a.Mode = uint8(queue.Shared)
	case k < 7:
		for range 1 + c.rnd.IntN(3) {
			if name := c.name(); !slices.Contains(countedNames, name) || c.chance(20) {
				m.Names = append(m.Names, name)
			}
		}
		slices.Sort(m.Names)
		m.Names = slices.Compact(m.Names)
	}
	if c.chance(40) {
		a.Mode = uint8(c.rnd.IntN(5))
	}
	if c.chance(40) {
		m.Permits, m.Total = c.rnd.Uint64N(4), c.rnd.Uint64N(4)
	}
	term := func(oneIn int) uint64 {
		switch {
		case !c.chance(oneIn):
			return 0
		case c.chance(30):
			return math.MaxUint64
		}
		return 1000 * (1 + c.rnd.Uint64N(3))
	}
	m.MaxHold, m.MinHold, m.Delay = term(2), term(4), term(4)
	a.Op, a.Name, a.Extras = wire.AcquireWithOptions, "", m
	if !counted && c.chance(3) {
		a.Op = wire.AcquireCached
		if !c.chance(20) {
			a.Mode, m.Names, m.MaxHold, m.MinHold = uint8(queue.Exclusive), m.Names[:1], 0, 0
		}
	}
}

// A slowSnapshot is one that is written while the log goes on.
type slowSnapshot struct {
	capture *Capture
	page    int
	got     bytes.Buffer
	w       *wire.SnapshotWriter
	want    []byte
}

// newSlowSnapshot marks f's state; want is its snapshot at this moment.
func newSlowSnapshot(f *FSM, want []byte) *slowSnapshot {
	s := &slowSnapshot{want: want}
	s.w = wire.NewSnapshotWriter(&s.got, f.level)
	head, c := f.BeginSnapshot()
	s.capture = c
	_, _ = s.w.Write(head)
	return s
}

// write takes n more pages and reports whether these were the last.
func (s *slowSnapshot) write(t *testing.T, n int) bool {
	for ; n > 0 && s.page < Pages; n-- {
		_, _ = s.w.Write(s.capture.AppendPage(nil, s.page))
		s.page++
	}
	if s.page < Pages {
		return false
	}
	_ = s.w.Close()
	s.capture.Close()
	require.True(t, bytes.Equal(s.want, s.got.Bytes()), "what was written is not the state at the mark")
	return true
}

func effectTexts(effects []Effect) []string {
	var texts []string
	for _, e := range effects {
		texts = append(texts, e.String())
	}
	return texts
}

// TestRulesAgainstNaive lets a crowd loose on the state machine, the naive one, and
// a replica that is replaced by a restored one now and then, while snapshots are
// written, somebody watches one of them or the other, and a witness looks on.
func TestRulesAgainstNaive(t *testing.T) {
	for _, level := range []byte{LevelForNumberedRequests - 1, wire.Version} { // stored logs are replayed by the rules of their level
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) { compareWithNaive(t, level) })
	}
}

func compareWithNaive(t *testing.T, level byte) {
	steps := testenv.Sized(t, 8_000, 1_000)
	rnd := testenv.Rand(t, 0)
	c := newCrowd(rnd)
	c.level = level
	w := NewObserver(t)
	naive := &naiveFSM{level: level, limits: map[string]uint64{}}
	f, replica := New(wire.Version), New(wire.Version)
	for _, m := range []*FSM{f, replica} {
		m.Apply(wire.AppendEntryWithMinVersion(level, nil, &wire.Entry{Replica: 1, Epoch: 1}))
	}
	var snap []*slowSnapshot
	kinds, causes := map[Kind]int{}, map[Cause]int{}
	snaps := 0
	missing := func() (never []string) {
		for k := Renewed; k < RestoreResult; k++ { // of those from there on see the scripts
			if kinds[k] == 0 {
				never = append(never, k.String())
			}
		}
		for k := CauseHeld; k <= CauseNoWaiter; k++ {
			if k != CauseTooManyJobs && causes[k] == 0 { // see TestManyJobs
				never = append(never, k.String())
			}
		}
		return never
	}
	for step := 0; step < steps || step < 80_000 && len(missing()) > 0; step++ {
		e := c.next()
		cmd := wire.AppendEntry(nil, e)
		if rnd.IntN(100) == 0 {
			require.Empty(t, f.Apply(cmd[:rnd.IntN(len(cmd))]), "cut short: no effect")
		}
		f.hasWatchers, replica.hasWatchers = rnd.IntN(2) == 0, rnd.IntN(2) == 0
		naive.apply(e)
		log := slices.Clone(cmd)
		effects := f.Apply(log)
		require.Equal(t, naive.saidTo(f.hasWatchers), effectTexts(effects), "step %d: %+v", step, e)
		others := replica.Apply(cmd)
		require.Equal(t, naive.saidTo(replica.hasWatchers), effectTexts(others), "step %d: %+v", step, e)
		if f.hasWatchers == replica.hasWatchers {
			require.True(t, slices.Equal(effects, others), "step %d: two replicas, two effects", step)
		}
		plain := slices.Clone(effects)
		for i := len(plain) - 1; i >= 0; i-- {
			plain[i].Name = strings.Clone(plain[i].Name) // the witness remembers it
			if f.hasWatchers && naive.forEyes[i] {
				plain = slices.Delete(plain, i, i+1)
			}
		}
		w.Entry(e, plain, f)
		for _, x := range effects {
			kinds[x.Kind]++
			causes[x.Cause]++
		}
		c.watch(effects)
		clear(log) // the state holds on to nothing of it
		require.Equal(t, naive.describe(), describeLikeNaive(f), "step %d: %+v", step, e)
		Check(t, f)

		snap = slices.DeleteFunc(snap, func(s *slowSnapshot) bool {
			done := rnd.IntN(2) == 0 && s.write(t, rnd.IntN(1600))
			if done {
				snaps++
			}
			return done
		})
		switch {
		case len(snap) < 3 && rnd.IntN(20) == 0: // of the engine and of backups, side by side
			snap = append(snap, newSlowSnapshot(f, replica.View().Bytes()))
		case rnd.IntN(20) == 0:
			b := f.View().Bytes()
			require.True(t, bytes.Equal(b, replica.View().Bytes()), "step %d: equal logs, other bytes", step)
			restored, err := Restore(bytes.NewReader(b), wire.Version)
			require.NoError(t, err)
			require.True(t, bytes.Equal(b, restored.View().Bytes()), "step %d: restored, and other bytes", step)
			require.Equal(t, timesOf(f), timesOf(restored), "step %d: restored, and other times run", step)
			require.Equal(t, naive.describe(), describeLikeNaive(restored), "step %d: restored, and another state", step)
			Check(t, restored)
			replica = restored
		}
	}
	require.Empty(t, missing(), "the crowd never made this happen")
	require.Positive(t, snaps)
}

// Snapshot and restore at every single point of a log, each followed by the rest of
// it, end in the same bytes.
func TestRestoreAtEveryPoint(t *testing.T) {
	entries := 300
	if testenv.Short(t) {
		entries = 60
	}
	c := newCrowd(testenv.Rand(t, 1))
	f := New(wire.Version)
	var log, snapshots [][]byte
	var said [][]string
	for range entries {
		snapshots = append(snapshots, f.View().Bytes())
		cmd := wire.AppendEntry(nil, c.next())
		log = append(log, cmd)
		effects := f.Apply(cmd)
		said = append(said, effectTexts(effects))
		c.watch(effects)
	}
	end := f.View().Bytes()
	for i, b := range snapshots {
		r, err := Restore(bytes.NewReader(b), wire.Version)
		require.NoError(t, err)
		require.True(t, bytes.Equal(b, r.View().Bytes()), "restored before entry %d", i)
		for k, cmd := range log[i:] {
			if got := effectTexts(r.Apply(cmd)); !slices.Equal(said[i+k], got) {
				require.Equal(t, said[i+k], got, "restored before entry %d: entry %d", i, i+k)
			}
		}
		require.True(t, bytes.Equal(end, r.View().Bytes()), "restored before entry %d and played to the end", i)
		require.Equal(t, timesOf(f), timesOf(r))
	}
}

// Entries in a bundle do what they do alone, whatever stands beside them.
func TestBundleIsWhatItHolds(t *testing.T) {
	rnd := testenv.Rand(t, 2)
	c := newCrowd(rnd)
	alone, bundled := New(wire.Version), New(wire.Version)
	for range 300 {
		var entries [][]byte
		var want, got []string
		for range 2 + rnd.IntN(20) {
			cmd := wire.AppendEntry(nil, c.next())
			switch rnd.IntN(20) {
			case 0:
				cmd = cmd[:rnd.IntN(len(cmd))]
			case 1:
				cmd = wire.AppendBundle(nil, [][]byte{cmd, cmd})
			}
			effects := alone.Apply(cmd)
			want = append(want, effectTexts(effects)...)
			c.watch(effects)
			entries = append(entries, cmd)
		}
		b := wire.AppendBundle(nil, entries)
		bundled.ApplyAll(b[:rnd.IntN(len(b))], func([]Effect) { t.Fatal("it was cut short") })
		bundled.ApplyAll(b, func(effects []Effect) {
			require.NotEmpty(t, effects)
			got = append(got, effectTexts(effects)...)
		})
		require.Equal(t, want, got)
		require.True(t, bytes.Equal(alone.View().Bytes(), bundled.View().Bytes()))
	}
	Check(t, bundled)

	old := New(7)
	old.ApplyAll(wire.AppendBundle(nil, [][]byte{wire.AppendEntry(nil, c.next())}), func(effects []Effect) { require.Equal(t, Halted, effects[0].Kind) })
	version, _ := old.HaltLevelAndMaxLevel()
	require.EqualValues(t, 8, version, "it cannot know what the others did")
}

// Whatever bytes stand in the log, no replica panics, and all do the same.
func FuzzApply(f *testing.F) {
	for seed := range uint64(6) {
		c, m := newCrowd(rand.New(rand.NewPCG(seed, 0))), New(wire.Version)
		var log []byte
		for range 12 + 8*seed {
			cmd := wire.AppendEntry(nil, c.next())
			c.watch(m.Apply(cmd))
			if seed%2 == 1 {
				cmd = wire.AppendBundle(nil, [][]byte{cmd, cmd})
			}
			log = append(append(log, byte(len(cmd)>>8), byte(len(cmd))), cmd...)
		}
		f.Add(log)
	}
	f.Fuzz(func(t *testing.T, log []byte) {
		a, b := New(wire.Version), New(wire.Version)
		b.hasWatchers = true
		for len(log) > 1 {
			n := min(int(log[0])<<8|int(log[1]), len(log)-2)
			cmd := log[2 : 2+n]
			log = log[2+n:]
			var effects, seen []string
			a.ApplyAll(cmd, func(some []Effect) { effects = append(effects, effectTexts(some)...) })
			b.ApplyAll(cmd, func(some []Effect) { seen = append(seen, effectTexts(some)...) })
			require.Subset(t, seen, effects)
		}
		Check(t, a)
		snapshot := a.View().Bytes()
		r, err := Restore(bytes.NewReader(snapshot), wire.Version)
		require.NoError(t, err)
		Check(t, r)
		require.Equal(t, timesOf(a), timesOf(r))
		require.True(t, bytes.Equal(snapshot, r.View().Bytes()))
		require.True(t, bytes.Equal(snapshot, b.View().Bytes()))
	})
}
