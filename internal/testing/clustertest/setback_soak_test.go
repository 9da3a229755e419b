package clustertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// TestSetBackAtRandom takes copies of the directories of three real replicas, puts them
// back when the others have seen a later start, or beside the original, and starts them, while
// the network is cut and replicas are restarted. A copy must never get a majority, no lock have two holders,
// no token come again or go back, and no tick that was claimed be claimed again.
// QUORUMLOCK_SEED=n plays one seed; go run ./internal/testing/soak -of setback plays for as long as
// one likes.
func TestSetBackAtRandom(t *testing.T) {
	if testenv.Short(t) && os.Getenv(testenv.SeedVar) == "" {
		t.Skip("starts real replicas again and again")
	}
	simlog.PlaySeeds(t, 1, 0, func(t *testing.T, seed uint64) (steps int) {
		synctest.Test(t, func(t *testing.T) { steps = setBackRound(t, seed) })
		return steps
	})
}

// A setBackRun is a cluster of three, and what is known of it from outside.
type setBackRun struct {
	*testcluster.Cluster
	rng     *rand.Rand
	said    []string
	backups []backedUp
	holds   []*quorumlock.Hold
	last    map[string]fencing.Token
	ticked  int64
}

// backedUp is a copy of a directory, and the number of its last start.
type backedUp struct {
	replica, epoch uint64
	dir            string
}

func setBackRound(t *testing.T, seed uint64) (steps int) {
	rng := rand.New(rand.NewPCG(seed, 0))
	groups := 1 + rng.IntN(2)
	r := &setBackRun{rng: rng, last: make(map[string]fencing.Token),
		Cluster: testcluster.New(t, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) {
			o.Groups = groups
			o.ElectionTimeout, o.SessionTTL = time.Second, 5*time.Second // half of it is the time in which an original has to answer
		}).Up()}
	paths := rand.New(rand.NewPCG(seed, 1)) // they vary the order of handshakes
	r.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(time.Duration(paths.IntN(4)) * time.Millisecond) })
	defer func() {
		if t.Failed() {
			t.Log("steps: ", strings.Join(r.said, "; "))
		}
	}()
	steps = 3
	if simlog.Soaking() {
		steps = 20
	}
	r.backUp()
	for range steps {
		switch n := rng.IntN(10); {
		case n < 4:
			r.use()
		case n < 6:
			r.restart()
		case n < 7:
			r.backUp()
		case n < 8:
			r.beside()
		default:
			r.setBack()
		}
	}
	r.setBack()
	r.LockOnAll()
	return steps
}

func (r *setBackRun) say(format string, args ...any) {
	r.said = append(r.said, fmt.Sprintf(format, args...))
}

func (r *setBackRun) any() uint64 { ids := r.IDs(); return ids[r.rng.IntN(len(ids))] }

// live are the holds that their holders rely on.
func (r *setBackRun) live() (all []*quorumlock.Hold) {
	for _, h := range r.holds {
		if h.Err() == nil {
			all = append(all, h)
		}
	}
	return all
}

// use takes locks and claims ticks on any replica that is up.
func (r *setBackRun) use() {
	for range 4 {
		r.acquire(r.any(), fmt.Sprint("lock-", r.rng.IntN(3)))
		r.claim(r.any())
		if live := r.live(); len(live) > 0 && r.rng.IntN(2) == 0 {
			_ = live[r.rng.IntN(len(live))].Release(context.Background())
		}
	}
	r.holds = r.live()
}

func (r *setBackRun) acquire(id uint64, name string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	hold, err := r.Replica(id).TryAcquire(ctx, name)
	if err != nil {
		r.say("%s on %d: %v", name, id, err)
		return
	}
	r.say("%s on %d: token %s", name, id, hold.Token())
	for _, other := range r.live() {
		if other.Name() == name && hold.Err() == nil && other.Err() == nil {
			r.T.Errorf("%s has two holders: token %s and token %s", name, other.Token(), hold.Token())
		}
	}
	if last := r.last[name]; hold.Token() <= last {
		r.T.Errorf("%s: token %s after token %s", name, hold.Token(), last)
	}
	r.last[name] = hold.Token()
	r.holds = append(r.holds, hold)
}

// claim claims the next tick, which nobody has tried, and one that was claimed.
func (r *setBackRun) claim(id uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	r.ticked++
	switch ok, err := r.Replica(id).ClaimTick(ctx, "job", r.ticked); {
	case err != nil:
		return
	case !ok:
		r.T.Errorf("tick %d was refused on %d, and nobody has tried it before", r.ticked, id)
	}
	if again, err := r.Replica(r.any()).ClaimTick(ctx, "job", 1+r.rng.Int64N(r.ticked)); err == nil && again {
		r.T.Errorf("a tick of up to %d was claimed again", r.ticked)
	}
}

// restart ends one replica and starts it again.
func (r *setBackRun) restart() {
	id := r.any()
	r.say("restart %d", id)
	r.StopReplicas(id)
	r.StartReplicas(id)
	r.allHaveSeen(id)
}

// allHaveSeen waits until all others have the present start of a replica on record.
func (r *setBackRun) allHaveSeen(id uint64) {
	epoch := probe.Self(r.Replica(id).Node).Epoch
	for _, other := range r.IDs() {
		if other != id {
			testenv.Eventually(r.T, fmt.Sprintf("replica %d knows of start %d of replica %d", other, epoch, id), func() bool {
				return r.Replica(other).SeenEpoch(id) >= epoch
			})
		}
	}
}

// backUp copies the directory of a replica at rest, and starts it again.
func (r *setBackRun) backUp() {
	id := r.any()
	epoch := probe.Self(r.Replica(id).Node).Epoch
	r.say("copy %d at start %d", id, epoch)
	r.StopReplicas(id)
	dir := r.NewDir()
	require.NoError(r.T, os.CopyFS(dir, os.DirFS(r.Replica(id).Options.Dir)))
	r.backups = append(r.backups, backedUp{id, epoch, dir})
	r.StartReplicas(id)
	r.allHaveSeen(id)
}

// setBack puts a copy in the place of the original, starts it some times, at which all, one or none of the
// others can be reached, and puts the original back. Copies go on from where they were left.
func (r *setBackRun) setBack() {
	b := r.backups[r.rng.IntN(len(r.backups))]
	r.say("set %d back to start %d", b.replica, b.epoch)
	if r.rng.IntN(2) == 0 {
		r.use() // so that what is acknowledged with it is newer than the copy
	}
	r.StopReplicas(b.replica)
	o := r.Replica(b.replica).Options
	o.Dir = b.dir
	for range 2 + r.rng.IntN(3) {
		testenv.Pardon(r.T, b.dir)
		r.Faults.Reconnect()
		others := r.IDs()
		reached := r.rng.IntN(3)
		switch reached {
		case 0:
			r.Faults.Isolate(b.replica)
		case 1: // one of the others, and that one nobody else
			r.Faults.Isolate(others[r.rng.IntN(len(others))])
		}
		n, err := r.Open(o)
		require.NoError(r.T, err)
		patience := 700 * time.Millisecond
		if reached > 0 {
			patience = time.Minute // someone will refuse it
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		err = n.Ready(ctx)
		cancel()
		switch {
		case err == nil:
			r.T.Errorf("the copy of replica %d of start %d was accepted at start %d", b.replica, b.epoch, probe.Self(n).Epoch)
		case reached > 0 && !errors.Is(err, quorumlock.ErrWiped):
			r.T.Errorf("the copy of replica %d of start %d was not refused at start %d: %v", b.replica, b.epoch, probe.Self(n).Epoch, err)
		}
		for _, id := range others {
			r.acquire(id, fmt.Sprint("lock-", r.rng.IntN(3)))
		}
		require.NoError(r.T, n.Close())
	}
	r.Faults.Reconnect()
	r.StartReplicas(b.replica)
	r.allHaveSeen(b.replica)
}

// beside copies a directory at rest and starts the copy while the original runs again, as another
// replica comes back that has not met the present start of the original. The copy reaches only
// that one, which must not take it for the original: then all would refuse the original.
func (r *setBackRun) beside() {
	id := r.any()
	others := slices.DeleteFunc(r.IDs(), func(other uint64) bool { return other == id })
	r.rng.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	away, knows := others[0], others[1]
	r.say("copy of %d beside it, as %d comes back", id, away)
	r.Faults.Isolate(away)
	r.StopReplicas(id)
	o := r.Replica(id).Options
	o.Dir, o.Address, o.Members = testenv.CopyOf(r.T, o.Dir), r.NewAddress(), nil
	faults := lab.NewPeerFaults(1)
	faults.Cut(id, knows)
	probe.SetFaults(&o, faults)
	r.StartReplicas(id)
	r.Faults.Reconnect() // whoever greets it first
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	n, err := r.Open(o)
	if err == nil {
		err = n.Ready(ctx)
		require.NoError(r.T, n.Close())
	}
	if !errors.Is(err, quorumlock.ErrWiped) {
		r.T.Errorf("the copy of replica %d was not refused beside it: %v", id, err)
	}
	r.allHaveSeen(id)
	require.NoError(r.T, r.Replica(id).Status().Err)
	r.use()
}
