package scenarios

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// An addressBook has the five addresses of clients. Each leads to any node, or to none.
type addressBook struct {
	t     *testing.T
	links *lab.Links
	way   *lab.Route

	mu    sync.Mutex
	at    map[uint64]*quorumlock.Node
	nodes []*quorumlock.Node
}

func withAddressBook(t *testing.T, name string, test func(t *testing.T, b *addressBook)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := &addressBook{t: t}
			b.links = lab.NewLinks(func(address uint64) any {
				b.mu.Lock()
				defer b.mu.Unlock()
				if n := b.at[address]; n != nil {
					return n
				}
				return nil
			}, nil)
			b.way = b.links.NewRoute(1, 2, 3, 4, 5)
			defer func() {
				for _, n := range b.nodes {
					require.NoError(t, n.Close())
				}
				b.links.Serving.Wait()
			}()
			test(t, b)
		})
	})
}

// cluster opens five replicas and waits for the highest level that they speak. change may be nil.
func (b *addressBook) cluster(change func(*quorumlock.Options)) map[uint64]*quorumlock.Node {
	_, nodes := b.young(change)
	simtest.AwaitFeatureLevel(b.t, nodes, byte(nodes[1].Status().MaxLevel))
	simtest.Elapse(quorumlock.DefaultElectionTimeout)
	return nodes
}

// young opens five replicas and waits only until they are ready.
func (b *addressBook) young(change func(*quorumlock.Options)) (*simtest.Sim, map[uint64]*quorumlock.Node) {
	s, nodes := simtest.NewLog(1, 5), make(map[uint64]*quorumlock.Node)
	for _, id := range s.IDs() {
		o := s.Options(id)
		if change != nil {
			change(&o)
		}
		nodes[id] = s.Open(b.t, o)
		b.nodes = append(b.nodes, nodes[id])
	}
	for _, n := range nodes {
		require.NoError(b.t, n.Ready(simtest.Soon(b.t)))
	}
	return s, nodes
}

// lead ends all links. From then on the addresses lead to these nodes, in order, and the first is tried next.
func (b *addressBook) lead(to ...*quorumlock.Node) {
	b.point(to...)
	b.way.SetReachable(1, 2, 3, 4, 5)
	b.way.Cut()
}

// point is lead without disturbing links, or the turn of the addresses.
func (b *addressBook) point(to ...*quorumlock.Node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.at = make(map[uint64]*quorumlock.Node)
	for i, n := range to {
		b.at[uint64(i+1)] = n
	}
}

func replicasOf(nodes map[uint64]*quorumlock.Node) []*quorumlock.Node {
	return []*quorumlock.Node{nodes[1], nodes[2], nodes[3], nodes[4], nodes[5]}
}

func (b *addressBook) connect(ctx context.Context, r link.Route) (*quorumlock.Node, error) {
	if r.Dial == nil {
		r.Dial = b.way.Dial
	}
	r.Addresses = func() int { return 5 }
	c, err := simtest.ConnectClient(ctx, quorumlock.Options{}, r)
	if err == nil {
		b.nodes = append(b.nodes, c)
	}
	return c, err
}

func (b *addressBook) client(r link.Route) *quorumlock.Node {
	c, err := b.connect(simtest.Soon(b.t), r)
	require.NoError(b.t, err)
	return c
}

func (b *addressBook) hold(n *quorumlock.Node, name string) *quorumlock.Hold {
	h, err := n.TryAcquire(simtest.Soon(b.t), name)
	require.NoError(b.t, err, name)
	return h
}

// requireIn checks that a client locks in the cluster of n, in both tiers.
func (b *addressBook) requireIn(client, n *quorumlock.Node) {
	b.t.Helper()
	for _, name := range []string{"probe", "fast/probe"} {
		h := b.hold(n, name)
		_, err := client.TryAcquire(simtest.Soon(b.t), name)
		require.ErrorIs(b.t, err, quorumlock.ErrHeld, name)
		require.NoError(b.t, h.Release(simtest.Soon(b.t)))
	}
}

func named(name string) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) { o.Cluster = name }
}

func withoutID(o *quorumlock.Options) { probe.Tune(o, 8, 0) }

// lastWithoutID has replica 5 hold the feature level back.
func lastWithoutID(o *quorumlock.Options) {
	if o.ReplicaID == 5 {
		withoutID(o)
	}
}

// identityIn is the identity of the cluster as a replica has applied it.
func identityIn(n *quorumlock.Node) (id wire.ClusterIdentity) {
	probe.View(n, 0, func(state lockfsm.View) { id = state.Identity() })
	return id
}

func clusterRefIn(n *quorumlock.Node) protocol.ClusterRef {
	return protocol.ClusterRef{Name: link.Cluster(n), ID: fmt.Sprintf("%x", identityIn(n).ID)}
}

// tapped is a client's end of a link that tells of what it says.
type tapped struct {
	link.Stream
	tell func(frame []byte)
}

func (s tapped) Send(frame []byte) error {
	s.tell(frame)
	return s.Stream.Send(frame)
}

// clientAsking opens a client. asks ends its link, and returns the cluster that it asks the next replica for.
func (b *addressBook) clientAsking() (asks func() protocol.ClusterRef) {
	var last atomic.Pointer[protocol.Hello]
	b.client(link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
		s, err := b.way.Dial(ctx)
		return tapped{s, func(frame []byte) {
			if h := new(protocol.Hello); frame[0] == protocol.FrameHello && protocol.ReadJSON(frame, h) == nil {
				last.Store(h)
			}
		}}, err
	}})
	return func() protocol.ClusterRef {
		synctest.Wait()
		before := last.Load()
		b.way.SetReachable(1)
		b.way.Cut()
		testenv.Eventually(b.t, "it says hello again", func() bool { return last.Load() != before })
		synctest.Wait()
		return *last.Load().Cluster
	}
}

func TestClusterHasOneID(t *testing.T) {
	withAddressBook(t, "restored", func(t *testing.T, b *addressBook) {
		first, second := b.cluster(nil), b.cluster(nil)
		id := identityIn(first[1])
		require.NotZero(t, id.ID)
		require.Zero(t, id.Parent)
		require.NotEqual(t, id.ID, identityIn(second[1]).ID)
		backup, _ := simtest.BackupOf(t, first[1])
		_, restored := bootstrapped(t, 2, backup, 3, simlog.Faults{Drop: 0.1, Duplicate: 0.1})
		defer closeAll(t, restored)
		for i := range restored {
			require.NoError(t, restored[i].Ready(simtest.Soon(t)))
		}
		for i := range restored {
			require.Equal(t, id, identityIn(first[i]))
			require.Equal(t, wire.ClusterIdentity{ID: identityIn(restored[1]).ID, Parent: id.ID}, identityIn(restored[i]))
		}
		require.NotEqual(t, id.ID, identityIn(restored[1]).ID)
	})
	withAddressBook(t, "told to a linked client", func(t *testing.T, b *addressBook) {
		s, nodes := b.young(lastWithoutID)
		b.lead(nodes[2])
		asks := b.clientAsking()
		require.Empty(t, asks().ID)
		require.NoError(t, nodes[5].Close())
		b.nodes = append(b.nodes, s.Open(t, s.Options(5)))
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		require.NotZero(t, identityIn(nodes[1]).ID)
		require.Equal(t, clusterRefIn(nodes[1]), asks())
	})
	withAddressBook(t, "before the first welcome of its level", func(t *testing.T, b *addressBook) {
		_, nodes := b.young(lastWithoutID)
		simtest.Elapse(quorumlock.DefaultElectionTimeout / 8) // between two looks of the leader
		n := nodes[2]
		raise := wire.Entry{Replica: probe.Self(n).Replica, Epoch: probe.Self(n).Epoch, At: time.Now().UnixMilli()}
		require.NoError(t, probe.Engine(n, 0).Propose(t.Context(), wire.AppendEntryWithMinVersion(server.LevelForClusterID, nil, &raise)))
		require.Equal(t, server.LevelForClusterID, n.Status().Level)
		require.Zero(t, identityIn(n).ID)
		b.lead(n)
		require.NotEmpty(t, b.clientAsking()().ID)
	})
}

// A cluster that is created again renews nothing that it has not granted, and the client goes on in it.
func TestClientOfARecreatedCluster(t *testing.T) {
	for name, change := range map[string][2]func(*quorumlock.Options){
		"same name":         {nil, nil},
		"another name":      {nil, named("second")},
		"neither has an id": {withoutID, withoutID},
		"only the new one":  {withoutID, nil},
		"only the old one":  {nil, withoutID},
	} {
		withAddressBook(t, name, func(t *testing.T, b *addressBook) {
			old, fresh := b.cluster(change[0]), b.cluster(change[1])
			b.lead(replicasOf(old)...)
			c := b.client(link.Route{})
			number, holds := c.Status().ReplicaID, []*quorumlock.Hold{b.hold(c, "job"), b.hold(c, "fast/job")}
			closeAll(t, old)
			b.lead(replicasOf(fresh)...)
			simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
			require.False(t, c.Status().Ready)
			require.Contains(t, c.Status().Health.Summary, "another cluster")
			simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
			for _, h := range holds {
				require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
			}
			b.requireIn(c, fresh[1])
			require.True(t, c.Status().Ready)
			require.Greater(t, c.Status().ReplicaID, number)
		})
	}
}

// Addresses of another cluster are skipped like dead ones, for slots too.
func TestClientSkipsAnotherCluster(t *testing.T) {
	for name, change := range map[string][2]func(*quorumlock.Options){
		"same name":         {nil, nil},
		"another name":      {nil, named("staging")},
		"other groups":      {nil, func(o *quorumlock.Options) { o.Groups = 3 }},
		"neither has an id": {withoutID, withoutID},
	} {
		withAddressBook(t, name, func(t *testing.T, b *addressBook) {
			own, other := b.cluster(change[0]), b.cluster(change[1])
			b.lead(own[1])
			c := b.client(link.Route{})
			holds := []*quorumlock.Hold{b.hold(c, "job"), b.hold(c, "fast/job")}
			for range 5 {
				b.lead(other[1], other[2], other[3], own[4], own[5])
				simtest.Elapse(quorumlock.DefaultSessionTTL)
			}
			for _, h := range holds {
				require.NoError(t, h.Validate(simtest.Soon(t)))
			}
			b.lead(other[1], other[2], other[3], own[4], own[5])
			b.requireIn(c, own[1])
			clients, err := other[1].Clients(simtest.Soon(t))
			require.NoError(t, err)
			require.Empty(t, clients)
			require.Zero(t, other[1].Stats().SlotsOwned+other[2].Stats().SlotsOwned+other[3].Stats().SlotsOwned)
		})
	}
}

// A client stays with its cluster through outages that outlast its trust.
func TestClientWaitsForItsCluster(t *testing.T) {
	for name, c := range map[string]struct {
		other  func(*quorumlock.Options)
		pinned string
		outage func(own, other map[uint64]*quorumlock.Node) []*quorumlock.Node
	}{
		"no address answers": {outage: func(_, _ map[uint64]*quorumlock.Node) []*quorumlock.Node { return nil }},
		"a replica without a majority answers": {outage: func(own, other map[uint64]*quorumlock.Node) []*quorumlock.Node {
			return []*quorumlock.Node{other[1], other[2], other[3], other[4], own[5]}
		}},
		"few addresses show the same name": {outage: func(_, other map[uint64]*quorumlock.Node) []*quorumlock.Node { return replicasOf(other)[:2] }},
		"few addresses show another name": {other: named("staging"), outage: func(_, other map[uint64]*quorumlock.Node) []*quorumlock.Node {
			return replicasOf(other)[:2]
		}},
		"few addresses show other groups": {other: func(o *quorumlock.Options) { o.Groups = 3 }, outage: func(_, other map[uint64]*quorumlock.Node) []*quorumlock.Node {
			return replicasOf(other)[:2]
		}},
		"the name is pinned": {other: named("staging"), pinned: "quorumlock", outage: func(_, other map[uint64]*quorumlock.Node) []*quorumlock.Node {
			return replicasOf(other)
		}},
	} {
		withAddressBook(t, name, func(t *testing.T, b *addressBook) {
			s, own := b.young(nil)
			other := b.cluster(c.other)
			b.lead(own[1])
			client := b.client(link.Route{Cluster: c.pinned})
			s.Cut(5)
			b.lead(c.outage(own, other)...)
			simtest.Elapse(6 * quorumlock.DefaultSessionTTL)
			require.NoError(t, client.Status().Err)
			b.point(other[1], other[2], own[3], own[4])
			b.requireIn(client, own[1])
		})
	}
}

// A restored cluster is followed although a survivor of the lost one answers. With other groups the client ends.
func TestClientFollowsARestoredCluster(t *testing.T) {
	for _, groups := range []int{1, 3} {
		withAddressBook(t, fmt.Sprint(groups, " groups"), func(t *testing.T, b *addressBook) {
			s, old := b.young(nil)
			simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
			b.lead(old[5])
			c := b.client(link.Route{})
			h := b.hold(c, "job")
			backup, _ := simtest.BackupOf(t, old[1])
			s.Cut(5)
			_, restored := bootstrapped(t, 2, backup, groups, simlog.Faults{})
			defer closeAll(t, restored)
			b.lead(restored[1], old[5])
			simtest.Elapse(6 * quorumlock.DefaultSessionTTL)
			require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
			if groups == 1 {
				b.requireIn(c, restored[1])
			} else {
				require.ErrorIs(t, c.Status().Err, quorumlock.ErrGroups)
			}
		})
	}
}

// A client that follows another cluster keeps no fast lock, even if its link to the slot is well.
func TestClientThatFollowsLosesFastHolds(t *testing.T) {
	withAddressBook(t, "slots reached apart", func(t *testing.T, b *addressBook) {
		old, fresh := b.cluster(nil), b.cluster(nil)
		slots := b.links.NewRoute(1, 2, 3, 4, 5)
		b.lead(old[1])
		c := b.client(link.Route{DialSlot: slots.Dial, Dial: simtest.WithoutStreams(b.way.Dial)})
		h := b.hold(c, "fast/job")
		b.lead(replicasOf(fresh)...)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		require.NoError(t, h.Err())
		b.hold(c, "job")
		require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
		b.requireIn(c, fresh[1])
	})
}

func TestFirstLinkOfAClient(t *testing.T) {
	withAddressBook(t, "pinned name", func(t *testing.T, b *addressBook) {
		own, other := b.cluster(named("production")), b.cluster(nil)
		b.lead(replicasOf(other)...)
		_, err := b.connect(simtest.Soon(t), link.Route{Cluster: "production"})
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(t, err, "this client belongs to production")
		b.lead(other[1], other[2], own[3])
		b.requireIn(b.client(link.Route{Cluster: "production"}), own[1])
	})
	withAddressBook(t, "stored cluster", func(t *testing.T, b *addressBook) {
		own, other := b.cluster(nil), b.cluster(nil)
		id := &link.Identity{Secret: simtest.RandomSecret()}
		id.Remember = func(cluster []byte) error {
			id.Cluster = cluster
			return nil
		}
		b.lead(own[1])
		first := b.client(link.Route{Identity: id})
		b.hold(first, "job")
		require.NoError(t, first.Close())

		b.lead(other[1], other[2], other[3], other[4], own[5])
		second := b.client(link.Route{Identity: id})
		require.Len(t, second.Resumed(), 1)
		require.NoError(t, second.Close())

		b.lead(replicasOf(other)...)
		third := b.client(link.Route{Identity: id})
		require.Empty(t, third.Resumed())
		b.requireIn(third, other[1])
		require.Contains(t, string(id.Cluster), clusterRefIn(other[1]).ID)
	})
}

// olderHello sends a hello as versions without cluster ids do, and returns the welcome.
func (b *addressBook) olderHello(secret []byte, former uint64) (w protocol.Welcome) {
	s, err := b.way.Dial(b.t.Context())
	require.NoError(b.t, err)
	defer s.Close()
	require.NoError(b.t, s.Send(protocol.JSONFrame(protocol.FrameHello, protocol.Hello{Secret: secret, TTL: quorumlock.DefaultSessionTTL, Level: server.LevelForClusterID - 1, Client: former})))
	frame, err := s.Receive()
	require.NoError(b.t, err)
	require.NoError(b.t, protocol.ReadJSON(frame, &w))
	return w
}

func TestStrangerOfAnOlderVersion(t *testing.T) {
	// persist says hello once a second until it is not turned away, and returns after what time that was.
	persist := func(b *addressBook, secret []byte, former uint64) (protocol.Welcome, time.Duration) {
		for begun := time.Now(); ; simtest.Elapse(time.Second) {
			if w := b.olderHello(secret, former); (*protocol.Welcome).Err(&w) == nil || time.Since(begun) > time.Minute {
				return w, time.Since(begun)
			}
		}
	}
	only := func(b *addressBook) {
		b.lead(b.cluster(nil)[1])
		b.way.SetReachable(1)
	}
	withAddressBook(t, "waits a TTL and gets a higher number", func(t *testing.T, b *addressBook) {
		only(b)
		w, took := persist(b, simtest.RandomSecret(), sessions.FirstClient+7)
		require.Equal(t, quorumlock.DefaultSessionTTL, took.Truncate(time.Second))
		require.Equal(t, uint64(sessions.FirstClient+8), w.Client.Replica)
	})
	withAddressBook(t, "is never let in if it comes seldom", func(t *testing.T, b *addressBook) {
		only(b)
		secret := simtest.RandomSecret()
		for range 2 * server.WaitingPeriodHellos {
			w := b.olderHello(secret, sessions.FirstClient)
			require.ErrorIs(t, (*protocol.Welcome).Err(&w), quorumlock.ErrBusy)
			simtest.Elapse(2 * server.WaitingPeriodGap)
		}
	})
	withAddressBook(t, "cannot use the numbers up", func(t *testing.T, b *addressBook) {
		only(b)
		w, _ := persist(b, simtest.RandomSecret(), sessions.LastClient-1)
		require.Contains(t, w.RejectReason, fmt.Sprint("former client number ", uint64(sessions.LastClient-1)))
	})
	withAddressBook(t, "is none if it was only forgotten", func(t *testing.T, b *addressBook) {
		nodes, secret := b.cluster(nil), simtest.RandomSecret()
		b.lead(nodes[1], nodes[2])
		first := b.olderHello(secret, 0).Client.Replica
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		require.Equal(t, first+1, b.olderHello(secret, first).Client.Replica)
	})
}

// The number that a client claims to have had does not move those of a slot, and its tokens with them.
func TestSlotIgnoresTheFormerNumber(t *testing.T) {
	withAddressBook(t, "far above", func(t *testing.T, b *addressBook) {
		b.lead(b.cluster(nil)[1])
		s, err := b.way.Dial(t.Context())
		require.NoError(t, err)
		require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{})))
		const former = 1 << 51
		require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameHello, protocol.Hello{Secret: simtest.RandomSecret(), TTL: time.Minute, Level: wire.Version, Client: former})))
		frame, err := s.Receive()
		require.NoError(t, err)
		var w protocol.Welcome
		require.NoError(t, protocol.ReadJSON(frame, &w))
		require.Empty(t, w.RejectReason)
		require.Less(t, w.Client.Replica, uint64(former))
	})
}

// An olderReplica is a link to a replica that reads nothing of the client's cluster, and says nothing of its id.
type olderReplica struct{ link.Stream }

func (o olderReplica) Send(frame []byte) error {
	if frame[0] == protocol.FrameHello || frame[0] == protocol.FrameSlot {
		var fields map[string]json.RawMessage
		err := protocol.ReadJSON(frame, &fields)
		for _, unknown := range []string{"Home", "Link", "Former", "Client"} {
			delete(fields, unknown)
		}
		return errors.Join(err, o.Stream.Send(protocol.JSONFrame(frame[0], fields)))
	}
	return o.Stream.Send(frame)
}

// The client tells clusters apart by itself if their replicas do not.
func TestClientSkipsAnotherClusterOfAnOlderVersion(t *testing.T) {
	for name, change := range map[string][2]func(*quorumlock.Options){
		"by its id":   {nil, withoutID},
		"by its name": {withoutID, func(o *quorumlock.Options) { withoutID(o); o.Cluster = "staging" }},
	} {
		withAddressBook(t, name, func(t *testing.T, b *addressBook) {
			own, other := b.cluster(change[0]), b.cluster(change[1])
			dial := func(addresses ...uint64) link.Dial {
				var turn atomic.Int32
				return func(ctx context.Context) (link.Stream, error) {
					address := addresses[int(turn.Add(1)-1)%len(addresses)]
					s, err := b.links.NewRoute(address).Dial(ctx)
					if address == 1 {
						s = olderReplica{s}
					}
					return s, err
				}
			}
			b.lead(other[1], own[2], own[3])
			inTurn, linked := dial(3, 1, 2), make(chan link.Stream, 1)
			c := b.client(link.Route{DialSlot: dial(1, 2), Dial: func(ctx context.Context) (link.Stream, error) {
				s, err := inTurn(ctx)
				select {
				case linked <- s:
				default:
				}
				return s, err
			}})
			h := b.hold(c, "job")
			(<-linked).Close()
			b.requireIn(c, own[1])
			require.NoError(t, h.Validate(simtest.Soon(t)))
		})
	}
}
