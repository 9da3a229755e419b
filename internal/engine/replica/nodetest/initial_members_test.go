package replica_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// initialMembers are five replicas that are started for the first time, each with a list of its
// own of which replicas bootstrap the cluster.
type initialMembers struct {
	*testcluster.Cluster
	refused map[uint64]error // why Open failed
}

var rightList = []uint64{1, 2, 3, 4, 5}

// bootstrapWith prepares initial members, of whom some have other lists than the right one.
func bootstrapWith(t *testing.T, lists map[uint64][]uint64) *initialMembers {
	f := &initialMembers{testcluster.New(t, testcluster.Members(5), simtest.Lasting), make(map[uint64]error)}
	addrs := testcluster.Addresses(f.Nodes...)
	for len(addrs) < 9 {
		addrs = append(addrs, f.NewAddress())
	}
	for id, list := range lists {
		members := make(map[uint64]string)
		for _, other := range list {
			members[other] = addrs[other-1]
		}
		f.Replica(id).Options.Members = members
	}
	return f
}

func (f *initialMembers) open(ids ...uint64) {
	for _, id := range ids {
		f.refused[id] = f.Replica(id).Open()
		time.Sleep(7 * time.Millisecond) // see Node.Start
	}
}

// ready returns what becomes of a replica: an error of Open, or what Ready returns.
func (f *initialMembers) ready(id uint64) error {
	if err := f.refused[id]; err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(f.T.Context(), testenv.Patience)
	defer cancel()
	return f.Replica(id).Ready(ctx)
}

// bootstrapped checks that those that agree have bootstrapped the cluster, and that all others say why
// they have not; these are corrected then, and take part with the directory that they have.
func (f *initialMembers) bootstrapped(agree, others []uint64) {
	f.T.Helper()
	for _, id := range agree {
		require.NoError(f.T, f.ready(id), "replica %d", id)
	}
	for _, id := range others {
		err := f.ready(id)
		require.ErrorIs(f.T, err, quorumlock.ErrMembers, "replica %d", id)
		for _, list := range [][]uint64{slices.Sorted(maps.Keys(f.Replica(id).Options.Members)), slices.Sorted(maps.Keys(f.Replica(agree[0]).Options.Members))} {
			require.ErrorContains(f.T, err, fmt.Sprint(list))
		}
		require.ErrorContains(f.T, err, fmt.Sprintf("replica %d, has Members", id))
	}
	f.StopReplicas(others...)
	for _, id := range others {
		o := &f.Replica(id).Options
		o.Members = f.Replica(agree[0]).Options.Members
		if o.Members[id] != "" {
			f.open(id)
			require.NoError(f.T, f.ready(id), "replica %d, corrected", id)
		}
	}
	simtest.GoesOn(f.T, f.ByID())
	simtest.Settled(f.T, f.ByID())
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
			if testenv.Short(t) && name != "two agree" {
				t.Skip("one case is enough")
			}
			synctest.Test(t, func(t *testing.T) {
				f := bootstrapWith(t, lists)
				f.open(anyOrder(t, uint64(len(name)))...) // the order varies with the case
				var agree []uint64
				for _, id := range rightList {
					if lists[id] == nil {
						agree = append(agree, id)
					}
				}
				f.bootstrapped(agree, slices.Sorted(maps.Keys(lists)))
			})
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
	synctest.Test(t, func(t *testing.T) {
		f := bootstrapWith(t, map[uint64][]uint64{1: {1, 2, 3, 4, 6}})
		for range 2 {
			f.open(1)
			require.NoError(t, f.refused[1])
			require.ErrorIs(t, f.Replica(1).Ready(testenv.Shortly(t, time.Second)), context.DeadlineExceeded)
			f.open(2)
			require.NoError(t, f.refused[2], "nobody knows who of the two is wrong")
			f.StopReplicas(1, 2)
		}
		f.open(1, 2, 3, 4, 5)
		f.bootstrapped([]uint64{2, 3, 4, 5}, []uint64{1})
	})
}

// Where the lists are such that two majorities of different lists could found a cluster each,
// never do both, whatever the order; once those that had them wrong are begun anew with the
// right ones, all of them are one cluster.
func TestInitialMembersOfTwoMajorities(t *testing.T) {
	testenv.SkipSlow(t)
	for i, few := range [][]uint64{{1, 2, 3}, {1, 2, 3}, {1, 2, 6}, {1, 2, 6}} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few})
				order := anyOrder(t, uint64(i))
				f.open(order...)
				side := func(ids ...uint64) (ready bool) {
					for _, id := range ids {
						if n := f.ByID()[id]; n != nil {
							ctx, cancel := context.WithTimeout(t.Context(), 2*probe.Options(n).ElectionTimeout)
							ready = n.Ready(ctx) == nil || ready
							cancel()
						}
					}
					return ready
				}
				require.False(t, side(1, 2) && side(3, 4, 5), "two clusters, after starts in the order %v", order)
				f.StopReplicas(rightList...)
				for _, id := range rightList {
					o := &f.Replica(id).Options
					if o.Members = f.Replica(3).Options.Members; id < 3 {
						o.Dir = f.NewDir()
					}
				}
				f.open(order...)
				for _, id := range rightList {
					require.NoError(t, f.ready(id), "replica %d", id)
				}
				simtest.GoesOn(t, f.ByID())
			})
		})
	}
}

// Two that would be a majority of a list of their own come to a cluster that runs, which they
// do not know of: they wait until it has found them, and do not found another one.
func TestMajorityOfAnotherListComesLate(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		few := []uint64{1, 2, 6}
		f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few})
		f.open(3, 4, 5)
		for _, id := range []uint64{3, 4, 5} {
			require.NoError(t, f.ready(id), "replica %d", id)
		}
		f.open(1, 2)
		f.bootstrapped([]uint64{3, 4, 5}, []uint64{1, 2})
		simtest.GoesOn(t, f.ByID())
	})
}

// A list of initial members that grew is not how replicas are added, and the error says how they are.
func TestInitialMemberListThatGrew(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		few := []uint64{1, 2, 3}
		f := bootstrapWith(t, map[uint64][]uint64{1: few, 2: few, 3: few})
		f.open(1, 2, 3)
		for _, id := range few {
			require.NoError(t, f.ready(id))
		}
		for _, id := range []uint64{4, 5} {
			testenv.Eventually(t, "all have answered in time", func() bool {
				f.open(id)
				f.StopReplicas(id)
				return strings.Contains(fmt.Sprint(f.refused[id]), "[1 2 3] have")
			})
			require.ErrorIs(t, f.refused[id], quorumlock.ErrMembers)
			for _, says := range []string{"[1 2 3] have [1 2 3]", "has Members [1 2 3 4 5]", "[4 5] are only in this replica's list", "AddReplica", "Join in place of Members"} {
				require.ErrorContains(t, f.refused[id], says)
			}
		}
		simtest.GoesOn(t, f.ByID())
		ctx := testenv.Within(t, testenv.Patience)
		for _, id := range []uint64{4, 5} { // as it says
			o := &f.Replica(id).Options
			require.NoError(t, f.Replica(1).Admin().AddReplica(ctx, id, o.Address))
			o.Members, o.Join = nil, true
			f.open(id)
			require.NoError(t, f.ready(id))
		}
		simtest.GoesOn(t, f.ByID())
	})
}
