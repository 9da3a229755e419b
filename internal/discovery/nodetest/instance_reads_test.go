package discovery_test

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// pullEvents starts a watch, and returns a function that reads on to the next event of a kind.
func pullEvents(ctx context.Context, t *testing.T, in *testcluster.Node, prefix string) (skipTo func(quorumlock.EventKind) error) {
	next, stop := iter.Pull2(in.Watch(ctx, prefix))
	t.Cleanup(stop)
	return func(kind quorumlock.EventKind) error {
		for {
			e, err, ok := next()
			require.True(t, ok, "the watch has ended without an error")
			if err != nil || e.Kind == kind {
				return err
			}
		}
	}
}

func TestStaleWatchOutlivesAFounding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		in, stale := d.Except(d.Voters()...)[0], quorumlock.AllowStale(testenv.Within(t, 5*time.Minute))
		skipTo := pullEvents(stale, t, in, "a")
		require.NoError(t, skipTo(quorumlock.EventSynced))
		d.Kill(d.Voters()...)
		d.Add(1)
		require.NoError(t, skipTo(quorumlock.EventMissed))
		require.NoError(t, skipTo(quorumlock.EventSynced))
		d.AwaitHealthy(time.Minute)
		in.Hold("a")
		require.NoError(t, skipTo(quorumlock.EventGranted))

		skipTo = pullEvents(stale, t, in, "a")
		require.NoError(t, skipTo(quorumlock.EventSynced))
		d.Kill(in)
		require.ErrorIs(t, skipTo(quorumlock.EventMissed), quorumlock.ErrClosed)
	})
}

// The hosted replica is removed, and the instance starts another on an empty directory.
func TestStaleReadsOutliveTheHostedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		in, ctx := d.Voters()[1], testenv.Within(t, time.Minute)
		stale, removed := quorumlock.AllowStale(ctx), in.Status().ReplicaID
		var held, listed []string
		for i := range local.ListChunk + 1 {
			held = append(held, in.Hold(fmt.Sprintf("a/%03d", i)).Name())
		}
		_, err := in.ClaimTick(ctx, "job", 1)
		require.NoError(t, err)
		requireState := func(ctx context.Context) {
			for _, read := range []func() (any, error){
				func() (any, error) { l, err := in.Describe(ctx, held[0]); return l.Holders, err },
				func() (any, error) { return in.Sessions(ctx) },
				func() (any, error) { return in.Jobs(ctx, "") },
				func() (any, error) { return in.Clients(ctx) },
				func() (any, error) { return in.Admin().Members(ctx) },
			} {
				v, err := read()
				require.NoError(t, err)
				require.NotEmpty(t, v, "%T", v)
			}
		}
		testenv.Await(t, time.Minute, func() error {
			if jobs, _ := in.Jobs(stale, ""); len(jobs) == 0 {
				return fmt.Errorf("replica %d is behind", removed)
			}
			return nil
		})
		for l, err := range in.List(stale, "a/") {
			require.NoError(t, err)
			if listed = append(listed, l.Name); len(listed) > 1 {
				continue
			}
			var removal errgroup.Group
			removal.Go(func() error { return in.Admin().RemoveReplica(ctx, removed) })
			for s := in.Status(); s.Client || s.ReplicaID == removed; s = in.Status() {
				require.NoError(t, ctx.Err())
				requireState(stale)
				time.Sleep(time.Millisecond)
			}
			require.NoError(t, removal.Wait())
		}
		require.Equal(t, held, listed)

		d.AwaitHealthy(time.Minute)
		d.Partition(in)
		requireState(stale)
	})
}

// A voter reads at its hosted replica. It must see no more and no less than through a link.
func TestReadsAtTheHostedReplicaAreNotStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		in, ctx := d.Voters()[1], testenv.Within(t, 5*time.Minute)
		list := func() (names []string, _ error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			for l, err := range in.List(ctx, "a/") {
				if err != nil {
					return nil, err
				}
				names = append(names, l.Name)
			}
			return names, nil
		}
		other := d.Voters()[0]
		other.Hold("a/1")
		require.NoError(t, in.Hold("a/own").Release(ctx))
		names, err := list()
		require.NoError(t, err)
		require.Equal(t, []string{"a/1"}, names)

		skipTo := pullEvents(ctx, t, in, "a/")
		require.NoError(t, skipTo(quorumlock.EventSynced))
		heal := d.Partition(in)
		other.Hold("a/2")
		names, err = list()
		require.Error(t, err, "the replica has answered %q without a quorum", names)

		heal()
		require.NoError(t, skipTo(quorumlock.EventMissed))
		require.NoError(t, skipTo(quorumlock.EventSynced))
		names, err = list()
		require.NoError(t, err)
		require.Equal(t, []string{"a/1", "a/2"}, names)
	})
}

func TestOverlongPrefixKeepsTheLinkOfAnInstance(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		in := testcluster.New(t, testcluster.Discover(1)).Up().Running()[0]
		jobs, err := in.Jobs(testenv.Within(t, time.Second), strings.Repeat("x", 33<<20))
		require.NoError(t, err)
		require.Empty(t, jobs)
	})
}
