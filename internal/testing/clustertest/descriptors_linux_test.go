package clustertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// descriptors is how many files this process has open, but for the segments of logs: each
// start leaves one, up to a bound of which package raftlog has a test.
func descriptors(t *testing.T) int {
	t.Helper()
	const all = "/proc/self/fd"
	names, err := os.ReadDir(all)
	require.NoError(t, err)
	n := 0
	for _, name := range names {
		file, err := os.Readlink(filepath.Join(all, name.Name()))
		if err == nil && filepath.Ext(file) != ".log" {
			n++
		}
	}
	return n
}

// Losses and recoveries on the real engine leave no descriptor and no goroutine: of the
// holders on all five replicas when three are cut off, and of a replica that goes and comes
// back. With QUORUMLOCK_TEST_LONG set there are a hundred losses.
func TestLossesLeaveNoDescriptors(t *testing.T) {
	testenv.SkipSlow(t)
	if os.Getenv("QUORUMLOCK_TEST_ALONE") == "" { // other tests open files too
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		cmd.Env = append(os.Environ(), "QUORUMLOCK_TEST_ALONE=1")
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		require.NoError(t, err)
		require.Contains(t, string(out), "--- PASS: "+t.Name(), "the child process ran no test")
		return
	}
	var skipped atomic.Int64 // by the holders' clocks: leases end when the test says so
	opening := time.Now()
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Members(5), simtest.Brisk, func(o *quorumlock.Options) {
		probe.SetLeaseClock(o, func() time.Duration { return time.Hour + time.Since(opening) + time.Duration(skipped.Load()) })
	})
	files, goroutines := descriptors(t), runtime.NumGoroutine() // each address takes a descriptor until the test ends
	c.Up()
	losses := func(rounds int) {
		for i := range rounds {
			var held []*quorumlock.Hold
			for _, id := range c.IDs() {
				h, err := c.Replica(id).Acquire(simtest.Soon(t), fmt.Sprint("of ", id))
				require.NoError(t, err)
				held = append(held, h)
			}
			for _, id := range []uint64{1, 2, 3} {
				c.Faults.Isolate(id)
			}
			c.AwaitNoQuorum(c.IDs()...)
			skipped.Add(int64(c.Replica(1).Options.SessionTTL))
			for _, h := range held {
				require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
				<-h.Done()
			}
			c.Faults.Heal()
			again := uint64(i%5) + 1
			c.StopReplicas(again)
			c.StartReplicas(again)
		}
		simtest.GoesOn(t, c.ByID())
	}
	losses(1)
	opened, running := descriptors(t), runtime.NumGoroutine()
	rounds := 2
	if os.Getenv(testenv.LongVar) != "" {
		rounds = 20
	}
	began := time.Now()
	losses(rounds)
	t.Logf("descriptors: %d of none, %d of five replicas, %d after %d losses in %v; goroutines: %d, %d, %d",
		files, opened, descriptors(t), 5*rounds, time.Since(began), goroutines, running, runtime.NumGoroutine())
	// Each of the ten pairs has from one to four connections, of two descriptors each, and
	// two goroutines.
	testenv.Eventually(t, "no more than connections explain", func() bool {
		return descriptors(t) <= opened+60 && runtime.NumGoroutine() <= running+80
	})
	c.StopReplicas(c.IDs()...)
	testenv.Eventually(t, "nothing left", func() bool {
		return descriptors(t) <= files && runtime.NumGoroutine() <= goroutines
	})
}
