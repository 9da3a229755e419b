package nettest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	elect "github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// contextCalls has the arguments after ctx of every exported call that takes one, but for those of module remote. A function
// comes before its arguments. Variadic ones are left out.
func contextCalls(n *quorumlock.Node, name string, peer uint64) map[string][]any {
	const address, token = "app-9.production.test:7000", 1
	id, audit := sessions.ID{Replica: 1, Epoch: 1, Seq: 1 << 20}, quorumlock.Audit{By: "ops", Reason: "test"}
	names, job := []string{name}, strings.TrimPrefix(name, quorumlock.FastPrefix)
	return map[string][]any{
		"Node.Acquire": {name}, "Node.TryAcquire": {name}, "Node.AcquireAll": {names}, "Node.TryAcquireAll": {names},
		"Node.Do": {name, nothing}, "Node.OpenSession": {}, "Node.ClaimTick": {job, 1}, "Node.ClaimTime": {job, time.Now()},
		"Node.Describe": {name}, "Node.List": {name}, "Node.ListAfter": {name, ""}, "Node.Watch": {name},
		"Node.Sessions": {}, "Node.Clients": {}, "Node.Jobs": {""}, "Node.Slots": {},
		"Node.Ready": {}, "Node.Shutdown": {}, "Node.Detach": {},

		"Session.Acquire": {name}, "Session.TryAcquire": {name}, "Session.AcquireAll": {names}, "Session.TryAcquireAll": {names},
		"Session.Close": {},

		"Hold.Context": {}, "Hold.Validate": {}, "Hold.Release": {}, "Hold.Downgrade": {},
		"Hold.SetValue": {"value"}, "Hold.HandOver": {id},

		"Admin.AddReplica": {9, address}, "Admin.RemoveReplica": {8}, "Admin.TransferLeadership": {peer},
		"Admin.ReplaceReplica": {quorumlock.Replacement{Dead: 8, ID: 9, Address: address}},
		"Admin.ForceRelease":   {name, token, audit}, "Admin.ForceClose": {id, audit}, "Admin.RequestYield": {name, audit},
		"Admin.Resize": {name, 2}, "Admin.Members": {}, "Admin.CheckQuorum": {}, "Admin.ForgetJob": {job}, "Admin.Backup": {io.Discard},
		"Admin.RaiseTokens": {audit},

		"quorumlock.AllowStale": {quorumlock.AllowStale},

		"election.Campaign": {elect.Campaign, n, name}, "election.LeaderOf": {elect.LeaderOf, n, name},
		"election.Candidates": {elect.Candidates, n, name}, "election.Observe": {elect.Observe, n, name},
		"election.Run":  {elect.Run, n, name, func(ctx context.Context, _ *elect.Term) error { <-ctx.Done(); return ctx.Err() }},
		"election.Cron": {elect.Cron, n, "job", elect.Every(time.Hour), func(context.Context, time.Time, fencing.Token) error { return nil }},
		"election.Spread": {
			elect.Spread, n, "spread/", func(context.Context) ([]string, error) { return names, nil },
			func(ctx context.Context, _ string, _ *elect.Term) error { <-ctx.Done(); return ctx.Err() },
		},
		"Term.Context": {}, "Term.SetValue": {"value"}, "Term.Resign": {}, "Term.HandOver": {id},
	}
}

var (
	// localCalls need no peer, so they return at once.
	localCalls = []string{"Node.Ready", "Hold.Context", "Term.Context", "quorumlock.AllowStale"}
	// finalCalls close the node.
	finalCalls = []string{"Node.Shutdown", "Node.Detach"}
)

func TestEveryContextCallIsInTheTable(t *testing.T) {
	require.ElementsMatch(t, testenv.ContextCalls(t, "../../..", "../../../election"), slices.Collect(maps.Keys(contextCalls(nil, "", 0))))
}

// A frozenPeer is a node whose peer is about to freeze.
type frozenPeer struct {
	*quorumlock.Node
	freeze func(frozen bool)
	peer   uint64 // another replica
	client bool
	quorum bool // it can still reach one, so calls may succeed
}

const (
	frozenSlot   = "fast/job" // all fast names of the test are in its slot
	callDeadline = election / 5
	longSession  = time.Minute // so that no link times out meanwhile
)

func frozenClient(t *testing.T, c *testcluster.Cluster, wrap func(link.Dial) link.Dial) frozenPeer {
	r := c.Nodes[0]
	links, buffers := simtest.NewLinks(map[uint64]*quorumlock.Node{1: r.Node}), new(simtest.Backpressure)
	links.Way.SetReachable(1)
	secret := sha256.Sum256([]byte("worker"))
	client, err := simtest.ConnectClient(testenv.Within(t, election), quorumlock.Options{SessionTTL: longSession},
		link.Route{Dial: buffers.Wrap(wrap(links.Dial)), Identity: &link.Identity{Secret: secret[:]}})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, client.Close())
		links.Serving.Wait()
	})
	return frozenPeer{Node: client, client: true, peer: 2, freeze: func(frozen bool) {
		links.SetPaused(1, frozen)
		buffers.Stall(frozen)
	}}
}

func frozenReplicas(r *testcluster.Node, peers ...*testcluster.Node) frozenPeer {
	return frozenPeer{Node: r.Node, peer: peers[0].Status().ReplicaID, quorum: len(peers) == 1, freeze: func(frozen bool) {
		for _, p := range peers {
			p.Host.Freeze(frozen)
		}
	}}
}

func TestEveryCallReturnsByItsContext(t *testing.T) {
	for what, setUp := range map[string]func(*testing.T, *testcluster.Cluster) frozenPeer{
		"a client": func(t *testing.T, c *testcluster.Cluster) frozenPeer {
			return frozenClient(t, c, func(d link.Dial) link.Dial { return d })
		},
		"a client with a connection for each slot": func(t *testing.T, c *testcluster.Cluster) frozenPeer {
			return frozenClient(t, c, simtest.WithoutStreams)
		},
		"a leader": func(_ *testing.T, c *testcluster.Cluster) frozenPeer {
			leader, followers := c.Roles()
			return frozenReplicas(leader, followers...)
		},
		"a follower": func(_ *testing.T, c *testcluster.Cluster) frozenPeer {
			leader, followers := c.Roles()
			return frozenReplicas(followers[0], leader, followers[1])
		},
		"a replica whose slot owner is frozen": func(_ *testing.T, c *testcluster.Cluster) frozenPeer {
			owner, others := ownerOf(c, frozenSlot)
			return frozenReplicas(others[0], owner)
		},
	} {
		for _, final := range finalCalls {
			if final == "Node.Detach" && what != "a client" {
				continue // a replica refuses it
			}
			t.Run(what+", then "+final, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := testcluster.New(t, testcluster.Members(3))
					c.Each(func(r *testcluster.Node) { r.Options.SessionTTL = longSession })
					callFrozenPeer(t, setUp(t, c.Up().Settle()), final)
				})
			})
		}
	}
}

func callFrozenPeer(t *testing.T, p frozenPeer, final string) {
	fastNames := namesInSlot(shard.SlotOf(frozenSlot))
	var calls []func()
	for _, row := range slices.Sorted(maps.Keys(contextCalls(nil, "", 0))) {
		if slices.Contains(finalCalls, row) {
			continue
		}
		calls = append(calls, p.prepare(t, row, row))
		if takesElection := row == "election.Campaign" || row == "election.Run" || strings.HasPrefix(row, "Term."); !takesElection {
			calls = append(calls, p.prepare(t, row, fastNames()))
		}
	}
	last := p.prepare(t, final, "")
	p.freeze(true)
	defer p.freeze(false)

	var all sync.WaitGroup
	for _, name := range []string{"load", frozenSlot} {
		read := p.prepare(t, "Node.Describe", longName(name))
		for range 1200 { // more than the buffers of a connection take
			all.Go(read)
		}
	}
	synctest.Wait()
	for _, call := range calls {
		all.Go(call)
	}
	all.Wait()
	last()
}

func namesInSlot(slot int) (next func() string) {
	i := 0
	return func() string {
		for {
			if i++; shard.SlotOf(fmt.Sprint("fast/", i)) == slot {
				return fmt.Sprint("fast/", i)
			}
		}
	}
}

// longName returns a name of the greatest length, in the same tier and slot.
func longName(name string) string {
	for i := 0; ; i++ {
		if long := fmt.Sprintf("%s%0*d", name, quorumlock.MaxNameLen-len(name), i); shard.SlotOf(long) == shard.SlotOf(name) {
			return long
		}
	}
}

// prepare makes the receiver of a row while the peer still answers, and returns what makes and checks the call.
func (p frozenPeer) prepare(t *testing.T, row, name string) func() {
	kind, method, _ := strings.Cut(row, ".")
	args := contextCalls(p.Node, name, p.peer)[row]
	var receiver any
	var err error
	switch kind {
	case "Node":
		receiver = p.Node
	case "Admin":
		receiver = p.Admin()
	case "Session":
		receiver, err = p.OpenSession(simtest.Soon(t))
	case "Hold":
		receiver, err = p.Acquire(simtest.Soon(t), name)
	case "Term":
		receiver, err = elect.Campaign(simtest.Soon(t), p.Node, name)
	}
	require.NoError(t, err, row)
	var f reflect.Value
	if receiver != nil {
		f = reflect.ValueOf(receiver).MethodByName(method)
	} else {
		f, args = reflect.ValueOf(args[0]), args[1:]
	}
	mayOwnSlot := !p.client && strings.HasPrefix(name, quorumlock.FastPrefix)
	return func() {
		ctx, cancel := context.WithTimeout(t.Context(), callDeadline)
		defer cancel()
		began := time.Now()
		err := invoke(ctx, f, args)
		assert.LessOrEqual(t, time.Since(began), callDeadline+p.grace(row), "%s %.20q: %v", row, name, err)
		if !p.quorum && !mayOwnSlot && !slices.Contains(localCalls, row) && !errors.Is(err, quorumlock.ErrNotReplica) {
			assert.ErrorIs(t, err, context.DeadlineExceeded, "%s %.20q did not wait for the peer", row, name)
		}
	}
}

// grace is for how long a call is documented to go on after its ctx has ended.
func (p frozenPeer) grace(row string) time.Duration {
	switch {
	case row == "Node.Shutdown" && !p.client: // for the engine to stop
		return time.Second
	case slices.Contains([]string{"election.Run", "election.Cron", "election.Spread"}, row) && p.quorum: // it may have won, and then releases as Hold.Release does
		return election
	}
	return 0
}

// invoke calls f, reads an iterator that it returns to the end, and returns all errors.
func invoke(ctx context.Context, f reflect.Value, args []any) (all error) {
	in := []reflect.Value{reflect.ValueOf(ctx)}
	for i, arg := range args {
		in = append(in, reflect.ValueOf(arg).Convert(f.Type().In(i+1)))
	}
	for _, out := range f.Call(in) {
		switch v := out.Interface().(type) {
		case error:
			all = errors.Join(all, v)
		case []error:
			all = errors.Join(all, errors.Join(v...))
		}
		if out.Kind() == reflect.Func && out.Type().CanSeq2() {
			for _, second := range out.Seq2() {
				err, _ := second.Interface().(error)
				all = errors.Join(all, err)
			}
		}
	}
	return all
}
