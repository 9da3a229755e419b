package lockfsm

import (
	"bytes"
	"math"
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

// Clients are told kinds and causes by their numbers, and may be of another version than their replica: a new one
// comes last.
func TestNumbersOfEffectsStay(t *testing.T) {
	var kinds, causes []string
	for k := Renewed; k <= Resumed; k++ {
		kinds = append(kinds, k.String())
	}
	for c := CauseHeld; c <= causeOtherDisk; c++ {
		causes = append(causes, c.String())
	}
	require.Equal(t, "renewed,batch,booted,opened,ended,granted,queued,refused,released,gone,left,lost,kept,downgraded,resized,recalled,"+
		"settled,asked,timed,untimed,published,ticked,forgotten,answered,restored,raised,paired,halted,enrolled,dropped,linked,resumed", strings.Join(kinds, ","))
	require.Equal(t, "held,queue full,no session,mode,repeated,closed,expired,restarted,duplicate,gap,stranger,limit,permits,gone,revoked,"+
		"max hold,claimed,too many jobs,no waiter,restored,paired with another", strings.Join(causes, ","))
}

// An excerpt has all that a client has, as the state has it, and nothing of anybody else.
func TestClientSnapshot(t *testing.T) {
	s := newStory(t)
	s.tell(`
1.1 boot
1.1 #1 open 1 60s; acquire 1/1 waited; take 1/2 shared mode=shared; take 1/3 pool mode=counted permits=1/5; acquire 1/4 other
1.1 enrol 11 10s
4294967296.1 #1 open 1 10s; open 2 20s; acquire 1/1 plain; acquire 1/2 waited; take 2/3 shared mode=shared value=v
4294967296.1 #2 take 1/4 pool mode=counted permits=2/5; take 1/5 x+y maxhold=5s minhold=1s; take 1/6 waited+z; linger 2/7 idle
1.1 #2 acquire 1/5 idle; acquire 1/6 plain
4294967296.1 #3 claim nightly 7 call=3; acquire 1/8 plain
1.1 #3 claim hourly 7 call=3`)
	client := sessions.ID{Replica: 4294967296, Epoch: 1}
	for _, version := range []byte{wire.Version, 6} {
		excerpt, recalls := s.fsm.View().ClientSnapshot(client, version)
		require.Len(t, recalls, 1)
		require.Equal(t, Effect{Kind: Recalled, Session: sessions.ID{Replica: client.Replica, Epoch: 1, Seq: 2}, RequestSeq: 7, Name: "idle"}, recalls[0])
		f, err := RestoreClientSnapshot(bytes.NewReader(excerpt), wire.Version)
		require.NoError(t, err)
		require.Equal(t, s.fsm.level, f.level)
		want, got := s.fsm.registry.Process(client.Replica, 1), f.registry.Process(client.Replica, 1)
		require.Equal(t, want, got)
		require.Nil(t, f.registry.Process(1, 1))
		n := 0
		for x := range want.Sessions() {
			s.fsm.table.eachHoldAndWait(x.ID, func(c *queue.Claim, name string) {
				n++
				own := f.View().Claim(x.ID, name, c.Seq)
				require.NotNil(t, own, name)
				require.Equal(t, describeClaim(c), describeClaim(own), name)
				require.Equal(t, len(c.Parts()), len(own.Parts()))
				if !c.Joint() {
					require.Equal(t, c.Token, own.Token)
				}
			})
		}
		require.Equal(t, 10, n)
		require.Nil(t, f.table.queue("other"))
		require.Len(t, f.jobs, 1)
		require.Zero(t, f.View().Outcome(client, wire.Command{Op: wire.ClaimTick, Name: "nightly", Extras: &wire.Extras{CallID: 3}}))
		require.Equal(t, CauseTickTaken, f.View().Outcome(client, wire.Command{Op: wire.ClaimTick, Name: "hourly", Extras: &wire.Extras{CallID: 3}}))
	}
	none, _ := s.fsm.View().ClientSnapshot(sessions.ID{Replica: 4294967297, Epoch: 1}, wire.Version)
	f, err := RestoreClientSnapshot(bytes.NewReader(none), wire.Version)
	require.NoError(t, err)
	require.Zero(t, f.table.numLocks)
}

// Whatever a client and others hold and wait for, another incarnation of it has all its holds and none of its waits, with tokens that stores
// have not seen. What the former one says from then on changes nothing.
func TestResumeAtRandom(t *testing.T) {
	rnd := testenv.Rand(t, 3)
	c, f := newCrowd(rnd), New(wire.Version)
	apply := func(e wire.Entry) {
		c.watch(f.Apply(wire.AppendEntry(nil, &e)))
		Check(t, f)
	}
	client := sessions.ID{Replica: sessions.FirstClient, Epoch: 1}
	apply(wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Enroll, TTL: 1e7, Extras: &wire.Extras{Key: [16]byte{99}}}}})
	claims := func() (holds map[claimKey][]string, waits int, lowest fencing.Token) {
		holds, lowest = make(map[claimKey][]string), math.MaxUint64
		for s := range f.registry.Process(client.Replica, client.Epoch).Sessions() {
			f.table.eachHoldAndWait(s.ID, func(own *queue.Claim, name string) {
				if !own.Holds() {
					waits++
					return
				}
				holds[claimKey{s.ID, own.Seq}] = append(holds[claimKey{s.ID, own.Seq}], strings.Clone(name))
				if own.Mode != queue.Shared {
					lowest = min(lowest, own.Token)
				}
			})
		}
		return holds, waits, lowest
	}
	batch, held, waited := uint64(0), 0, 0
	speech := func() wire.Entry {
		e := wire.Entry{Replica: client.Replica, Epoch: client.Epoch, Batch: batch, Renewal: batch - batch%sessions.Numbers + 2 + rnd.Uint64N(1e9)}
		for range 4 {
			session := 1 + rnd.Uint64N(3)
			switch {
			case f.table.sessionIndex(sessions.ID{Replica: client.Replica, Epoch: 1, Seq: session}) == 0:
				e.Commands = append(e.Commands, wire.Command{Op: wire.Open, Session: session, TTL: 1e7})
			case rnd.IntN(4) == 0:
				e.Commands = append(e.Commands, c.own(0, wire.Release))
			default:
				e.Commands = append(e.Commands, c.acquire(0, session))
			}
		}
		return e
	}
	for range testenv.Sized(t, 1000, 400) {
		if rnd.IntN(3) > 0 {
			apply(*c.next())
			continue
		}
		if batch > 0 && rnd.IntN(8) > 0 {
			batch++
			apply(speech())
			continue
		}
		batch++
		late := speech()
		before, waits, _ := claims()
		last, spent := f.token, fencing.Token(0)
		for q := range f.table.allQueues {
			for own := range q.Holders() {
				if own.Is(queue.Lingers) && own.Session.Replica == client.Replica {
					spent = max(spent, lastTokenInRange(own))
				}
			}
		}
		batch = (batch/sessions.Numbers+1)*sessions.Numbers + 1 + rnd.Uint64N(9)
		c.hold[0] = batch
		apply(wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Resume, Replica: client.Replica, Epoch: 1, Renewal: batch, Extras: &wire.Extras{}}}})
		after, none, lowest := claims()
		require.Equal(t, before, after)
		require.Zero(t, none)
		require.Greater(t, lowest, max(last, spent))
		held, waited = held+len(after), waited+waits
		state := f.View().Bytes()
		apply(late)
		require.True(t, bytes.Equal(state, f.View().Bytes()))
	}
	require.NotZero(t, held)
	require.NotZero(t, waited)
}

// A client in a crowd is resumed again and again. Whatever it and others have by then, the state stays whole, it is the same after a
// snapshot at any point, and whoever has a lock has a larger token than those before, former incarnations included.
func TestResumeInACrowd(t *testing.T) {
	const as = 3 // what the crowd takes the client for
	c, s := newCrowd(testenv.Rand(t, 3)), newStory(t)
	key := wire.Extras{Key: [16]byte{99}}
	var client, turn uint64
	enrol := &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Enroll, TTL: 1000, Extras: &key}}}
	begin := func(first uint64) {
		turn = first / sessions.Numbers
		start := turn * sessions.Numbers
		c.epoch[as], c.batch[as], c.renewal[as], c.hold[as] = 1, first, start+1, start
	}
	known := func(id *sessions.ID) {
		if id.Replica == as {
			id.Replica, id.Epoch = client, 1
		}
	}
	type user struct {
		session     sessions.ID
		hold, turns uint64
	}
	last, users := map[string]fencing.Token{}, map[string]user{}
	c.send(enrol)
	for range 200 {
		e := enrol
		switch {
		case client == 0:
		case c.chance(12):
			first := (turn+1)*sessions.Numbers + c.rnd.Uint64N(3)
			e = c.send(&wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Resume, Replica: client, Epoch: 1, Renewal: first, Extras: new(wire.Extras)}}})
			begin(first)
		default:
			e = c.next()
		}
		if e.Replica == as {
			e.Replica, e.Epoch = client, 1
		}
		for i := range e.Commands {
			if x := &e.Commands[i]; x.Op == wire.Expire && x.Replica == as {
				x.Replica, x.Epoch = client, 1
			} else if x.Extras != nil {
				known(&x.Extras.Target)
			}
		}
		cmd := wire.AppendEntry(nil, e)
		s.apply(cmd, cmd)
		effects := slices.Clone(s.effects)
		for i := range effects {
			x := &effects[i]
			switch {
			case x.Kind == ClientRegistered && x.Session.Epoch == 1:
				client = x.Session.Replica
				begin(0)
			case x.Kind == ClientForgotten && x.Session.Replica == client:
				client = 0
			}
			if x.Session.Replica == client && client != 0 {
				x.Session.Replica = as
			}
		}
		c.watch(effects)
		for _, name := range crowdNames {
			q := s.fsm.View().Queue(name)
			if q == nil {
				continue
			}
			for h := range q.Holders() {
				now := user{session: h.Session, hold: h.Seq}
				if h.Session.Replica == client && !h.Is(queue.Leaving) {
					now.turns = s.fsm.registry.Process(client, 1).Batch / sessions.Numbers
				}
				if h.Mode == queue.Exclusive && now != users[name] && h.Token <= last[name] && !h.Is(queue.Leaving) {
					t.Fatalf("%q: %+v has token %d after %d of %+v", name, now, h.Token, last[name], users[name])
				}
				users[name], last[name] = now, max(last[name], h.Token)
			}
		}
	}
}
