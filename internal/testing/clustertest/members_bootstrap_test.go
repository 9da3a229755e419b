package clustertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// initialMembers are five replicas that are started for the first time, each with a list of its
// own of which replicas bootstrap the cluster.
type initialMembers struct {
	t       *testing.T
	options map[uint64]quorumlock.Options
	nodes   map[uint64]*quorumlock.Node
	refused map[uint64]error // why Open failed
}

var rightList = []uint64{1, 2, 3, 4, 5}

// foundWith prepares initial members, of whom some have other lists than the right one.
func bootstrapWith(t *testing.T, lists map[uint64][]uint64) *initialMembers {
	testenv.Exclusive(t)
	f := &initialMembers{t: t, options: make(map[uint64]quorumlock.Options), nodes: make(map[uint64]*quorumlock.Node), refused: make(map[uint64]error)}
	addrs := testenv.FreeAddresses(t, 9)
	for id := uint64(1); id <= 5; id++ {
		list := rightList
		if own, ok := lists[id]; ok {
			list = own
		}
		o := quorumlock.Options{ReplicaID: id, Address: addrs[id-1], Dir: t.TempDir(), Logger: testenv.Logger(t), Members: make(map[uint64]string)}
		o.Cluster = t.Name() // other tests may get the addresses of initial members that are not started
		for _, other := range list {
			o.Members[other] = addrs[other-1]
		}
		simtest.Brisk(&o)
		f.options[id] = o
	}
	t.Cleanup(func() { f.close(slices.Collect(maps.Keys(f.nodes))...) })
	return f
}

// shortMeetTime cuts the wait for missing initial members, for a replica whose rivals cannot form a quorum.
func shortMeetTime(o *quorumlock.Options) {
	faults := lab.NewPeerFaults(1)
	faults.SetAnnounceTime(500 * time.Millisecond)
	probe.SetFaults(o, faults)
}

// hurry applies shortMeetTime to some replicas.
func (f *initialMembers) hurry(ids ...uint64) {
	for _, id := range ids {
		o := f.options[id]
		shortMeetTime(&o)
		f.options[id] = o
	}
}

func (f *initialMembers) open(ids ...uint64) {
	f.t.Helper()
	for _, id := range ids {
		n, err := quorumlock.Open(f.options[id])
		f.refused[id] = err
		if err == nil {
			f.nodes[id] = n
		}
	}
}

func (f *initialMembers) close(ids ...uint64) {
	f.t.Helper()
	var closing errgroup.Group
	for _, id := range ids {
		if n := f.nodes[id]; n != nil {
			delete(f.nodes, id)
			closing.Go(n.Close)
		}
	}
	require.NoError(f.t, closing.Wait())
}

// ready returns what becomes of a replica: an error of Open, or what Ready returns.
func (f *initialMembers) ready(id uint64) error {
	if err := f.refused[id]; err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), testenv.Patience)
	defer cancel()
	return f.nodes[id].Ready(ctx)
}

// found checks that those that agree have bootstrapped the cluster, and that all others say why
// they have not; these are corrected then, and take part with the directory that they have.
func (f *initialMembers) bootstrapped(agree, others []uint64) {
	f.t.Helper()
	for _, id := range agree {
		require.NoError(f.t, f.ready(id), "replica %d", id)
	}
	for _, id := range others {
		err := f.ready(id)
		require.ErrorIs(f.t, err, quorumlock.ErrMembers, "replica %d", id)
		for _, list := range [][]uint64{slices.Sorted(maps.Keys(f.options[id].Members)), slices.Sorted(maps.Keys(f.options[agree[0]].Members))} {
			require.ErrorContains(f.t, err, fmt.Sprint(list))
		}
		require.ErrorContains(f.t, err, fmt.Sprintf("replica %d, has Members", id))
	}
	f.close(others...)
	for _, id := range others {
		o := f.options[id]
		o.Members = f.options[agree[0]].Members
		if o.Members[id] != "" {
			f.options[id] = o
			f.open(id)
			require.NoError(f.t, f.ready(id), "replica %d, corrected", id)
		}
	}
	simtest.GoesOn(f.t, f.nodes)
	simtest.Settled(f.t, f.nodes)
}

// Whoever of five initial members was given other Members, and in whatever order they are started,
// those that agree and are a majority found the cluster.
func TestInitialMembersDiffer(t *testing.T) {
	more, less, another := []uint64{1, 2, 3, 4, 5, 6}, []uint64{1, 2, 3, 4}, []uint64{1, 2, 3, 4, 6}
	for name, lists := range map[string]map[uint64][]uint64{
		"one has one more":       {1: more},
		"one has one less":       {2: less},
		"one has another":        {3: another},
		"one has strangers":      {5: {5, 6, 7, 8, 9}},
		"one knows another only": {5: {5, 6}},
		"two agree":              {1: another, 2: another},
		"one, one and three":     {4: more, 2: less},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && name != "two agree" {
				t.Skip("one case is enough")
			}
			f := bootstrapWith(t, lists)
			f.hurry(rightList...)
			f.open(anyOrder(t, uint64(len(name)))...) // the order varies with the case
			var agree []uint64
			for _, id := range rightList {
				if lists[id] == nil {
					agree = append(agree, id)
				}
			}
			f.bootstrapped(agree, slices.Sorted(maps.Keys(lists)))
		})
	}
}

func anyOrder(t *testing.T, stream uint64) (order []uint64) {
	for _, i := range testenv.Rand(t, stream).Perm(len(rightList)) {
		order = append(order, rightList[i])
	}
	return order
}

// A lone initial member with other Members that is started first, and again, waits until it hears
// that the others agree; and nobody waits for it.
func TestInitialMemberThatDiffersIsFirst(t *testing.T) {
	testenv.SkipSlow(t)
	f := bootstrapWith(t, map[uint64][]uint64{1: {1, 2, 3, 4, 6}})
	for range 2 {
		f.open(1)
		require.NoError(t, f.refused[1])
		require.ErrorIs(t, f.nodes[1].Ready(testenv.Shortly(t, time.Second)), context.DeadlineExceeded)
		f.open(2)
		require.NoError(t, f.refused[2], "nobody knows who of the two is wrong")
		f.close(1, 2)
	}
	f.open(1, 2, 3, 4, 5)
	f.bootstrapped([]uint64{2, 3, 4, 5}, []uint64{1})
}

// Where the lists are such that two majorities of different lists could found a cluster each,
// never do both, whatever the order; once those that had them wrong are begun anew with the
// right ones, all of them are one cluster.
func TestInitialMembersOfTwoMajorities(t *testing.T) {
	testenv.SkipSlow(t)
	for i, few := range [][]uint64{{1, 2, 3}, {1, 2, 3}, {1, 2, 6}, {1, 2, 6}} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few})
			order := anyOrder(t, uint64(i))
			f.open(order...)
			side := func(ids ...uint64) (ready bool) {
				for _, id := range ids {
					if n := f.nodes[id]; n != nil {
						ctx, cancel := context.WithTimeout(t.Context(), 2*probe.Options(n).ElectionTimeout)
						ready = n.Ready(ctx) == nil || ready
						cancel()
					}
				}
				return ready
			}
			require.False(t, side(1, 2) && side(3, 4, 5), "two clusters, after starts in the order %v", order)
			f.close(rightList...)
			for _, id := range rightList {
				o := f.options[id]
				if o.Members = f.options[3].Members; id < 3 {
					o.Dir = t.TempDir()
				}
				f.options[id] = o
			}
			f.open(order...)
			for _, id := range rightList {
				require.NoError(t, f.ready(id), "replica %d", id)
			}
			simtest.GoesOn(t, f.nodes)
		})
	}
}

// Two that would be a majority of a list of their own come to a cluster that runs, which they
// do not know of: they wait until it has found them, and do not found another one.
func TestMajorityOfAnotherListComesLate(t *testing.T) {
	testenv.SkipSlow(t)
	few := []uint64{1, 2, 6}
	f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few})
	f.hurry(3, 4, 5)
	f.open(3, 4, 5)
	for _, id := range []uint64{3, 4, 5} {
		require.NoError(t, f.ready(id), "replica %d", id)
	}
	f.open(1, 2)
	f.bootstrapped([]uint64{3, 4, 5}, []uint64{1, 2})
	simtest.GoesOn(t, f.nodes)
}

// A list of initial members that grew is not how replicas are added, and the error says how they are.
func TestInitialMemberListThatGrew(t *testing.T) {
	testenv.SkipSlow(t)
	few := []uint64{1, 2, 3}
	f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few, 3: few})
	f.open(1, 2, 3)
	for _, id := range few {
		require.NoError(t, f.ready(id))
	}
	for _, id := range []uint64{4, 5} {
		testenv.Eventually(t, "all have answered in time", func() bool {
			f.open(id)
			f.close(id)
			return strings.Contains(fmt.Sprint(f.refused[id]), "[1 2 3] have")
		})
		require.ErrorIs(t, f.refused[id], quorumlock.ErrMembers)
		for _, says := range []string{"[1 2 3] have [1 2 3]", "has Members [1 2 3 4 5]", "[4 5] are only in this replica's list", "AddReplica", "Join in place of Members"} {
			require.ErrorContains(t, f.refused[id], says)
		}
	}
	simtest.GoesOn(t, f.nodes)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	for _, id := range []uint64{4, 5} { // as it says
		o := f.options[id]
		require.NoError(t, f.nodes[1].Admin().AddReplica(ctx, id, o.Address))
		o.Members, o.Join = nil, true
		f.options[id] = o
		f.open(id)
		require.NoError(t, f.ready(id))
	}
	simtest.GoesOn(t, f.nodes)
}
