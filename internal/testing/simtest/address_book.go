package simtest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// An AddressBook has the five addresses of clients. Each leads to any node, or to none.
type AddressBook struct {
	T     *testing.T
	Links *lab.Links
	Way   *lab.Route
	Nodes []*quorumlock.Node // closed when the test ends

	mu sync.Mutex
	at map[uint64]*quorumlock.Node
}

// RunWithAddressBook runs a subtest in a bubble, and then closes the nodes that the book has opened.
func RunWithAddressBook(t *testing.T, name string, test func(t *testing.T, b *AddressBook)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := &AddressBook{T: t}
			b.Links = lab.NewLinks(func(address uint64) lab.Server {
				b.mu.Lock()
				defer b.mu.Unlock()
				if n := b.at[address]; n != nil {
					return door.Core(n)
				}
				return nil
			}, nil)
			b.Way = b.Links.NewRoute(1, 2, 3, 4, 5)
			defer func() {
				for _, n := range b.Nodes {
					require.NoError(t, n.Close())
				}
				b.Links.Serving.Wait()
			}()
			test(t, b)
		})
	})
}

// Cluster opens five replicas and waits for the highest level that they speak. change may be nil.
func (b *AddressBook) Cluster(change func(*quorumlock.Options)) map[uint64]*quorumlock.Node {
	_, nodes := b.Young(change)
	AwaitFeatureLevel(b.T, nodes, byte(nodes[1].Status().MaxLevel))
	Elapse(quorumlock.DefaultElectionTimeout)
	return nodes
}

// Young opens five replicas and waits only until they are ready.
func (b *AddressBook) Young(change func(*quorumlock.Options)) (*Sim, map[uint64]*quorumlock.Node) {
	s, nodes := NewLog(1, 5), make(map[uint64]*quorumlock.Node)
	for _, id := range s.IDs() {
		o := s.Options(id)
		if change != nil {
			change(&o)
		}
		nodes[id] = s.Open(b.T, o)
		b.Nodes = append(b.Nodes, nodes[id])
	}
	for _, n := range nodes {
		require.NoError(b.T, n.Ready(Soon(b.T)))
	}
	return s, nodes
}

// Lead ends all links. From then on the addresses lead to these nodes, in order, and the first is tried next.
func (b *AddressBook) Lead(to ...*quorumlock.Node) {
	b.Point(to...)
	b.Way.SetReachable(1, 2, 3, 4, 5)
	b.Way.Cut()
}

// Point is Lead without disturbing links, or the turn of the addresses.
func (b *AddressBook) Point(to ...*quorumlock.Node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.at = make(map[uint64]*quorumlock.Node)
	for i, n := range to {
		b.at[uint64(i+1)] = n
	}
}

// Connect opens a client. Without r.Dial, it dials the book's addresses.
func (b *AddressBook) Connect(ctx context.Context, r link.Route) (*quorumlock.Node, error) {
	if r.Dial == nil {
		r.Dial = b.Way.Dial
	}
	r.Addresses = func() int { return 5 }
	c, err := ConnectClient(ctx, quorumlock.Options{}, r)
	if err == nil {
		b.Nodes = append(b.Nodes, c)
	}
	return c, err
}

// Client is Connect that must succeed.
func (b *AddressBook) Client(r link.Route) *quorumlock.Node {
	c, err := b.Connect(Soon(b.T), r)
	require.NoError(b.T, err)
	return c
}

// Hold acquires a free lock.
func (b *AddressBook) Hold(n *quorumlock.Node, name string) *quorumlock.Hold {
	h, err := n.Acquire(Soon(b.T), name)
	require.NoError(b.T, err, name)
	return h
}

// RequireIn checks that a client locks in the cluster of n, in both tiers.
func (b *AddressBook) RequireIn(client, n *quorumlock.Node) {
	b.T.Helper()
	_, err := client.Describe(Soon(b.T), "probe") // waits for the end of an outage, which TryAcquire does not
	require.NoError(b.T, err)
	for _, name := range []string{"probe", "fast/probe"} {
		h := b.Hold(n, name)
		_, err := client.TryAcquire(Soon(b.T), name)
		require.ErrorIs(b.T, err, quorumlock.ErrHeld, name)
		require.NoError(b.T, h.Release(Soon(b.T)))
	}
}
