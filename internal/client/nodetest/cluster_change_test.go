package client_test

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

func replicasOf(nodes map[uint64]*quorumlock.Node) []*quorumlock.Node {
	return []*quorumlock.Node{nodes[1], nodes[2], nodes[3], nodes[4], nodes[5]}
}

func named(name string) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) { o.Cluster = name }
}

// beforeID has the cluster of n welcome a client as release d59d7776 does below feature level 10: without its ID.
// If it announces the ID, that is the next frame.
func beforeID(dial link.Dial, n *quorumlock.Node, announces bool) link.Dial {
	cluster := clusterRefIn(n)
	return func(ctx context.Context) (link.Stream, error) {
		s, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		return &linkBeforeID{Stream: s, cluster: cluster, announces: announces}, nil
	}
}

type linkBeforeID struct {
	link.Stream
	cluster   protocol.ClusterRef
	announces bool
	isDue     bool // the announcement
}

func (l *linkBeforeID) Receive() ([]byte, error) {
	if l.isDue {
		l.isDue = false
		return protocol.JSONFrame(protocol.FrameCluster, l.cluster), nil
	}
	frame, err := l.Stream.Receive()
	var w protocol.Welcome
	if err == nil && frame[0] == protocol.FrameWelcome && protocol.ReadJSON(frame, &w) == nil && w.ClusterID == l.cluster.ID {
		w.ClusterID, l.isDue = "", l.announces
		frame = protocol.JSONFrame(protocol.FrameWelcome, w)
	}
	return frame, err
}

// identityIn is the identity of the cluster as a replica has applied it.
func identityIn(n *quorumlock.Node) (id wire.ClusterIdentity) {
	probe.View(n, 0, func(state lockfsm.View) { id = state.Identity() })
	return id
}

func clusterRefIn(n *quorumlock.Node) protocol.ClusterRef {
	return protocol.ClusterRef{Name: door.Core(n).ClusterName(), ID: fmt.Sprintf("%x", identityIn(n).ID)}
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
func clientAsking(b *simtest.AddressBook, dial link.Dial) (asks func() protocol.ClusterRef) {
	var last atomic.Pointer[protocol.Hello]
	b.Client(link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
		s, err := dial(ctx)
		return tapped{s, func(frame []byte) {
			if h := new(protocol.Hello); frame[0] == protocol.FrameHello && protocol.ReadJSON(frame, h) == nil {
				last.Store(h)
			}
		}}, err
	}})
	return func() protocol.ClusterRef {
		synctest.Wait()
		before := last.Load()
		b.Way.SetReachable(1)
		b.Way.Cut()
		testenv.Eventually(b.T, "it says hello again", func() bool { return last.Load() != before })
		synctest.Wait()
		return *last.Load().Cluster
	}
}

func TestClusterHasOneID(t *testing.T) {
	simtest.RunWithAddressBook(t, "restored", func(t *testing.T, b *simtest.AddressBook) {
		first, second := b.Cluster(nil), b.Cluster(nil)
		id := identityIn(first[1])
		require.NotZero(t, id.ID)
		require.Zero(t, id.Parent)
		require.NotEqual(t, id.ID, identityIn(second[1]).ID)
		backup, _ := simtest.BackupOf(t, first[1])
		_, restored := simtest.OpenRestored(t, 2, backup, 3, simlog.Faults{Drop: 0.1, Duplicate: 0.1})
		defer simtest.CloseAll(t, restored)
		for i := range restored {
			require.NoError(t, restored[i].Ready(simtest.Soon(t)))
		}
		for i := range restored {
			require.Equal(t, id, identityIn(first[i]))
			require.Equal(t, wire.ClusterIdentity{ID: identityIn(restored[1]).ID, Parent: id.ID}, identityIn(restored[i]))
		}
		require.NotEqual(t, id.ID, identityIn(restored[1]).ID)
	})
	simtest.RunWithAddressBook(t, "told to a linked client", func(t *testing.T, b *simtest.AddressBook) {
		n := b.Cluster(nil)[1]
		b.Lead(n)
		require.Empty(t, clientAsking(b, beforeID(b.Way.Dial, n, false /* announces */))().ID)
		require.Equal(t, clusterRefIn(n), clientAsking(b, beforeID(b.Way.Dial, n, true /* announces */))())
	})
	simtest.RunWithAddressBook(t, "before the first welcome", func(t *testing.T, b *simtest.AddressBook) {
		var isAllowed atomic.Bool
		_, nodes := b.Young(func(o *quorumlock.Options) {
			probe.Overrides(o).GateEntry = func(_ byte, entry []byte) []byte {
				var e wire.Entry
				setsID := wire.DecodeEntry(entry, &e) == nil && len(e.Commands) > 0 && e.Commands[0].Op == wire.SetClusterID
				if setsID && !isAllowed.Load() {
					return nil
				}
				return entry
			}
		})
		n := nodes[2]
		require.Zero(t, identityIn(n).ID)
		b.Lead(n)
		time.AfterFunc(quorumlock.DefaultElectionTimeout/2, func() { isAllowed.Store(true) })
		require.NotEmpty(t, clientAsking(b, b.Way.Dial)().ID)
	})
}

// A cluster that is created again renews nothing that it has not granted, and the client goes on in it.
func TestClientOfARecreatedCluster(t *testing.T) {
	for name, tt := range map[string]struct {
		change     func(*quorumlock.Options) // of the new cluster
		oldLacksID bool
	}{
		"same name":                  {},
		"another name":               {change: named("second")},
		"only the new one has an ID": {oldLacksID: true},
	} {
		simtest.RunWithAddressBook(t, name, func(t *testing.T, b *simtest.AddressBook) {
			old, fresh := b.Cluster(nil), b.Cluster(tt.change)
			b.Lead(replicasOf(old)...)
			var route link.Route
			if tt.oldLacksID {
				route.Dial = beforeID(b.Way.Dial, old[1], false /* announces */)
			}
			c := b.Client(route)
			number, holds := c.Status().ReplicaID, []*quorumlock.Hold{b.Hold(c, "job"), b.Hold(c, "fast/job")}
			simtest.CloseAll(t, old)
			b.Lead(replicasOf(fresh)...)
			simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
			require.False(t, c.Status().Ready)
			require.Contains(t, c.Status().Health.Summary, "another cluster")
			simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
			for _, h := range holds {
				require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
			}
			b.RequireIn(c, fresh[1])
			require.True(t, c.Status().Ready)
			require.Greater(t, c.Status().ReplicaID, number)
		})
	}
}

// Addresses of another cluster are skipped like dead ones, for slots too.
func TestClientSkipsAnotherCluster(t *testing.T) {
	for name, change := range map[string][2]func(*quorumlock.Options){
		"same name":    {nil, nil},
		"another name": {nil, named("staging")},
		"other groups": {nil, func(o *quorumlock.Options) { o.Groups = 3 }},
	} {
		simtest.RunWithAddressBook(t, name, func(t *testing.T, b *simtest.AddressBook) {
			own, other := b.Cluster(change[0]), b.Cluster(change[1])
			b.Lead(own[1])
			c := b.Client(link.Route{})
			holds := []*quorumlock.Hold{b.Hold(c, "job"), b.Hold(c, "fast/job")}
			for range testenv.Sized(t, 5, 1) {
				b.Lead(other[1], other[2], other[3], own[4], own[5])
				simtest.Elapse(quorumlock.DefaultSessionTTL)
			}
			for _, h := range holds {
				require.NoError(t, h.Validate(simtest.Soon(t)))
			}
			b.Lead(other[1], other[2], other[3], own[4], own[5])
			b.RequireIn(c, own[1])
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
		simtest.RunWithAddressBook(t, name, func(t *testing.T, b *simtest.AddressBook) {
			s, own := b.Young(nil)
			other := b.Cluster(c.other)
			b.Lead(own[1])
			client := b.Client(link.Route{Cluster: c.pinned})
			s.Cut(5)
			b.Lead(c.outage(own, other)...)
			simtest.Elapse(time.Duration(testenv.Sized(t, 6, 2)) * quorumlock.DefaultSessionTTL)
			require.NoError(t, client.Status().Err)
			b.Point(other[1], other[2], own[3], own[4])
			b.RequireIn(client, own[1])
		})
	}
}

// A restored cluster is followed although a survivor of the lost one answers. With other groups the client ends.
func TestClientFollowsARestoredCluster(t *testing.T) {
	for _, groups := range []int{1, 3} {
		simtest.RunWithAddressBook(t, fmt.Sprint(groups, " groups"), func(t *testing.T, b *simtest.AddressBook) {
			s, old := b.Young(nil)
			simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
			b.Lead(old[5])
			c := b.Client(link.Route{})
			h := b.Hold(c, "job")
			backup, _ := simtest.BackupOf(t, old[1])
			s.Cut(5)
			_, restored := simtest.OpenRestored(t, 2, backup, groups, simlog.Faults{})
			defer simtest.CloseAll(t, restored)
			b.Lead(restored[1], old[5])
			simtest.Elapse(6 * quorumlock.DefaultSessionTTL)
			require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
			if groups == 1 {
				b.RequireIn(c, restored[1])
			} else {
				require.ErrorIs(t, c.Status().Err, quorumlock.ErrGroups)
			}
		})
	}
}

// A client that follows another cluster keeps no fast lock, even if its link to the slot is well.
func TestClientThatFollowsLosesFastHolds(t *testing.T) {
	simtest.RunWithAddressBook(t, "slots reached apart", func(t *testing.T, b *simtest.AddressBook) {
		old, fresh := b.Cluster(nil), b.Cluster(nil)
		slots := simtest.NewLinks(old)
		b.Lead(old[1])
		c := b.Client(link.Route{NewDialSlot: func() link.Dial { return slots.Dial }})
		h := b.Hold(c, "fast/job")
		b.Lead(replicasOf(fresh)...)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		require.NoError(t, h.Err())
		b.Hold(c, "job")
		require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
		b.RequireIn(c, fresh[1])
	})
}

func TestFirstLinkOfAClient(t *testing.T) {
	simtest.RunWithAddressBook(t, "pinned name", func(t *testing.T, b *simtest.AddressBook) {
		own, other := b.Cluster(named("production")), b.Cluster(nil)
		b.Lead(replicasOf(other)...)
		_, err := b.Connect(simtest.Soon(t), link.Route{Cluster: "production"})
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(t, err, "this client belongs to production")
		b.Lead(other[1], other[2], own[3])
		b.RequireIn(b.Client(link.Route{Cluster: "production"}), own[1])
	})
	simtest.RunWithAddressBook(t, "stored cluster", func(t *testing.T, b *simtest.AddressBook) {
		own, other := b.Cluster(nil), b.Cluster(nil)
		id := &link.Identity{Secret: simtest.RandomSecret()}
		id.Remember = func(cluster []byte) error {
			id.Cluster = cluster
			return nil
		}
		b.Lead(own[1])
		first := b.Client(link.Route{Identity: id})
		b.Hold(first, "job")
		require.NoError(t, first.Close())

		b.Lead(other[1], other[2], other[3], other[4], own[5])
		second := b.Client(link.Route{Identity: id})
		require.Len(t, second.Resumed(), 1)
		require.NoError(t, second.Close())

		b.Lead(replicasOf(other)...)
		third := b.Client(link.Route{Identity: id})
		require.Empty(t, third.Resumed())
		b.RequireIn(third, other[1])
		require.Contains(t, string(id.Cluster), clusterRefIn(other[1]).ID)
	})
}

// welcomeFor sends the hello of a new client after a change, and returns the welcome.
func welcomeFor(b *simtest.AddressBook, secret []byte, change func(*protocol.Hello)) (w protocol.Welcome) {
	s, err := b.Way.Dial(b.T.Context())
	require.NoError(b.T, err)
	defer s.Close()
	hello := simtest.Hello(secret)
	hello.TTL = quorumlock.DefaultSessionTTL
	change(&hello)
	require.NoError(b.T, s.Send(protocol.JSONFrame(protocol.FrameHello, hello)))
	frame, err := s.Receive()
	require.NoError(b.T, err)
	require.NoError(b.T, protocol.ReadJSON(frame, &w))
	return w
}

func TestNumberOfAReturningClient(t *testing.T) {
	fromAnotherCluster := func(b *simtest.AddressBook, former uint64) protocol.Welcome {
		b.Lead(b.Cluster(nil)[1])
		b.Way.SetReachable(1)
		return welcomeFor(b, simtest.RandomSecret(), func(h *protocol.Hello) { h.MaxPreviousNumber = former })
	}
	simtest.RunWithAddressBook(t, "is higher than in its former cluster", func(t *testing.T, b *simtest.AddressBook) {
		require.Equal(t, uint64(sessions.FirstClient+8), fromAnotherCluster(b, sessions.FirstClient+7).Client.Replica)
	})
	simtest.RunWithAddressBook(t, "cannot use the numbers up", func(t *testing.T, b *simtest.AddressBook) {
		w := fromAnotherCluster(b, sessions.LastClient-1)
		require.Contains(t, w.RejectReason, fmt.Sprint("former client number ", uint64(sessions.LastClient-1)))
	})
	simtest.RunWithAddressBook(t, "without a cluster ID is given only by a cluster that has known it", func(t *testing.T, b *simtest.AddressBook) {
		secret := simtest.RandomSecret()
		b.Lead(replicasOf(b.Cluster(nil))...)
		first := welcomeFor(b, secret, func(*protocol.Hello) {}).Client.Replica
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		returning := func(h *protocol.Hello) { h.Client = first }
		require.True(t, welcomeFor(b, simtest.RandomSecret(), returning).Foreign)
		require.Equal(t, first+1, welcomeFor(b, secret, returning).Client.Replica)
	})
}

// The number that a client claims to have had does not move those of a slot, and its tokens with them.
func TestSlotIgnoresTheFormerNumber(t *testing.T) {
	simtest.RunWithAddressBook(t, "far above", func(t *testing.T, b *simtest.AddressBook) {
		b.Lead(b.Cluster(nil)[1])
		s, err := b.Way.Dial(t.Context())
		require.NoError(t, err)
		require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{})))
		const former = 1 << 51
		hello := simtest.Hello(simtest.RandomSecret())
		hello.Client = former
		require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameHello, hello)))
		frame, err := s.Receive()
		require.NoError(t, err)
		var w protocol.Welcome
		require.NoError(t, protocol.ReadJSON(frame, &w))
		require.Empty(t, w.RejectReason)
		require.Less(t, w.Client.Replica, uint64(former))
	})
}

// An olderReplica is a link to a replica that names no revision.
type olderReplica struct{ link.Stream }

func (o olderReplica) Receive() ([]byte, error) {
	frame, err := o.Stream.Receive()
	if err == nil && (frame[0] == protocol.FrameWelcome || frame[0] == protocol.FrameCluster) {
		var fields map[string]json.RawMessage
		err = protocol.ReadJSON(frame, &fields)
		delete(fields, "Revision")
		frame = protocol.JSONFrame(frame[0], fields)
	}
	return frame, err
}

func TestClientRefusesAnOlderReplica(t *testing.T) {
	// toOlderBelow leads to the replicas in turn, of which those below an ID are older.
	toOlderBelow := func(b *simtest.AddressBook, id uint64) link.Route {
		b.Lead(replicasOf(b.Cluster(nil))...)
		var dials atomic.Uint64
		return link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
			address := (dials.Add(1)-1)%5 + 1
			s, err := b.Links.NewRoute(address).Dial(ctx)
			if err == nil && address < id {
				s = olderReplica{s}
			}
			return s, err
		}}
	}
	simtest.RunWithAddressBook(t, "and gives the upgrade step", func(t *testing.T, b *simtest.AddressBook) {
		_, err := b.Connect(simtest.Soon(t), toOlderBelow(b, 6))
		require.ErrorIs(t, err, quorumlock.ErrFormat)
		require.ErrorContains(t, err, errs.UpgradeStep)
	})
	simtest.RunWithAddressBook(t, "and goes on to the next", func(t *testing.T, b *simtest.AddressBook) {
		c := b.Client(toOlderBelow(b, 3))
		b.Hold(c, "job")
	})
}

// The new cluster has just responded, so a backoff would only prolong the outage.
func TestClientJoinsTheNewClusterWithoutABackoff(t *testing.T) {
	simtest.RunWithAddressBook(t, "after its lease has ended", func(t *testing.T, b *simtest.AddressBook) {
		first, second := b.Cluster(nil), b.Cluster(nil)
		b.Lead(replicasOf(first)...)
		var mu sync.Mutex
		var dials []time.Time
		c := b.Client(link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
			mu.Lock()
			dials = append(dials, time.Now())
			mu.Unlock()
			return b.Way.Dial(ctx)
		}})
		b.Lead(replicasOf(second)...)
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		require.True(t, c.Status().Ready)

		mu.Lock()
		defer mu.Unlock()
		switched, joined := dials[len(dials)-2], dials[len(dials)-1]
		require.Zero(t, joined.Sub(switched))
	})
}
