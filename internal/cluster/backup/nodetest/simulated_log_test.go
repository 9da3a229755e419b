package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A slowWriter lets time pass in the middle of what it is given.
type slowWriter struct {
	bytes.Buffer
	each func()
}

func (w *slowWriter) Write(p []byte) (int, error) {
	w.each()
	return w.Buffer.Write(p)
}

// A state that is captured while locks change hands is the state after one entry of the
// log, with all that was complete when it was called; the log does not wait for it, nor
// does the engine's own snapshot.
func TestBackupUnderLoad(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.Alter(func() { s.Faults.Delay = 2 * time.Millisecond }) // so that time passes at all
		for i := range 300 {
			_, err := nodes[1].Acquire(simtest.Soon(t), fmt.Sprint("held/", i))
			require.NoError(t, err)
		}
		_, err := nodes[3].ClaimTick(simtest.Soon(t), "nightly", 20)
		require.NoError(t, err)
		done, stop := make(chan struct{}), make(chan struct{})
		var rounds atomic.Int64
		go func() {
			defer close(done)
			for i := 0; !testenv.IsClosed(stop); i++ {
				for _, name := range []string{"job", fmt.Sprint("held/more/", i)} {
					h, err := nodes[2].Acquire(t.Context(), name)
					if err == nil && name == "job" {
						err = h.Release(t.Context())
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
				rounds.Add(1)
			}
		}()
		for _, id := range []uint64{2, 4, 1} {
			before := rounds.Load()
			writes := 0
			w := slowWriter{each: func() {
				if writes++; writes%64 == 0 {
					simtest.Elapse(50 * time.Millisecond)
				}
			}}
			_, err := nodes[id].Describe(simtest.Soon(t), "job") // it has then applied all that was complete
			require.NoError(t, err)
			require.NoError(t, captureBackup(simtest.Soon(t), nodes[id], &w))
			require.Greater(t, rounds.Load(), before+10, "the log stood still")
			info, err := backup.Inspect(bytes.NewReader(w.Bytes()))
			require.NoError(t, err)
			require.Equal(t, "quorumlock", info.Cluster)
			require.Len(t, info.Groups, 1)
			g := info.Groups[0]
			require.GreaterOrEqual(t, g.Locks, 300+int(before))
			require.Equal(t, 1, g.Jobs)
			require.NotZero(t, g.Term)

			want := lockfsm.New(wire.Version)
			s.Mu.Lock()
			for _, e := range s.Log[:g.Index] {
				want.ApplyAll(e, func([]lockfsm.Effect) {})
			}
			s.Mu.Unlock()
			state := want.View().Bytes()
			require.Contains(t, w.String(), string(state), "it is not the state at any entry")
			require.Equal(t, want.View().Token(), g.Token)
		}
		close(stop)
		<-done
		probe.View(nodes[2], 0, func(state lockfsm.View) { require.Zero(t, state.SnapshotsInProgress()) })
	})
}

// By the first write to whoever takes a backup, the state is captured, in a file that has no
// name: nothing is kept in memory for the sake of w, however many names come and go before it
// returns, and what it gets then is the state of before.
func TestBackupKeepsNothingForASlowWriter(t *testing.T) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups, o.Dir = 2, t.TempDir() },
		func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			n := nodes[1]
			for i := range 5_000 { // more than is copied at once
				_, err := n.Acquire(simtest.Soon(t), fmt.Sprint("held/", i))
				require.NoError(t, err)
			}
			writes := 0
			w := slowWriter{each: func() {
				writes++
				left, err := os.ReadDir(probe.Options(n).Dir)
				require.NoError(t, err)
				require.Empty(t, left)
				for group := range 2 {
					probe.View(n, group, func(state lockfsm.View) { require.Zero(t, state.SnapshotsInProgress()) })
				}
				for i := range 50 {
					h, err := n.Acquire(simtest.Soon(t), fmt.Sprint("meanwhile/", writes, "/", i))
					require.NoError(t, err)
					require.NoError(t, h.Release(simtest.Soon(t)))
				}
			}}
			require.NoError(t, n.Admin().Backup(simtest.Soon(t), &w))
			require.Greater(t, writes, 1)
			require.NotContains(t, w.String(), "meanwhile/")
			info, err := backup.Inspect(&w.Buffer)
			require.NoError(t, err)
			require.Equal(t, 5_000, info.Groups[0].Locks+info.Groups[1].Locks)
			left, err := os.ReadDir(probe.Options(n).Dir)
			require.NoError(t, err)
			require.Empty(t, left)
		})
}

// A replica that lags waits until it has what was complete elsewhere.
func TestBackupHasWhatWasComplete(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.Pause(3, true)
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var b bytes.Buffer
		err = nodes[3].Admin().Backup(ctx, &b)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Zero(t, b.Len())
		s.Pause(3, false)
		_, info := simtest.BackupOf(t, nodes[3])
		require.Equal(t, h.Token(), info.Groups[0].Token)
		require.Equal(t, 1, info.Groups[0].Locks)
	})
}

func TestBackupThatIsGivenUp(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for i := range 1000 { // more than is written at once
			_, err := nodes[1].Acquire(simtest.Soon(t), fmt.Sprintf("%0100d", i))
			require.NoError(t, err)
		}
		var w slowWriter
		capture := func(ctx context.Context, w io.Writer) error { return captureBackup(ctx, nodes[1], w) }
		for _, write := range []func(context.Context, io.Writer) error{capture, nodes[1].Admin().Backup} {
			ctx, cancel := context.WithCancel(t.Context())
			w = slowWriter{each: cancel}
			err := write(ctx, &w)
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorIs(t, err, quorumlock.ErrBackup)
			_, err = backup.Inspect(&w.Buffer)
			require.ErrorIs(t, err, quorumlock.ErrBackup)
			full := errors.New("no space left on device")
			require.ErrorIs(t, write(simtest.Soon(t), testenv.BrokenWriter{Err: full}), full)
		}
		//nolint:staticcheck // SA1012: that is what is tested
		require.ErrorIs(t, nodes[1].Admin().Backup(nil, &w), simtest.Invalid("ctx"))
		probe.View(nodes[1], 0, func(state lockfsm.View) { require.Zero(t, state.SnapshotsInProgress()) })
		require.NoError(t, nodes[2].Close())
		require.ErrorIs(t, nodes[2].Admin().Backup(simtest.Soon(t), &w), quorumlock.ErrClosed)
	})
}

// Each backup that was cut short, and each with a flipped bit, is known as none.
func TestBackupThatIsDamaged(t *testing.T) {
	addr := testenv.FreeAddresses(t, 1)[0]
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for _, name := range []string{"a", "b"} {
			_, err := nodes[1].Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
		}
		_, err := nodes[1].ClaimTick(simtest.Soon(t), "nightly", 20)
		require.NoError(t, err)
		whole, info := simtest.BackupOf(t, nodes[1])
		for i := range whole {
			_, err := backup.Inspect(bytes.NewReader(whole[:i]))
			require.ErrorIs(t, err, quorumlock.ErrBackup, "first %d bytes", i)
			b := bytes.Clone(whole)
			b[i] ^= 1 << (i % 8)
			_, err = backup.Inspect(bytes.NewReader(b))
			require.True(t, errors.Is(err, quorumlock.ErrBackup) != errors.Is(err, quorumlock.ErrFormat), "byte %d: %v", i, err)
		}
		_, err = backup.Inspect(bytes.NewReader(append(bytes.Clone(whole), 0)))
		require.ErrorIs(t, err, quorumlock.ErrBackup)
		_, err = backup.Inspect(strings.NewReader("something else altogether"))
		require.ErrorIs(t, err, quorumlock.ErrBackup)
		broken := errors.New("input/output error")
		_, err = backup.Inspect(iotest.ErrReader(broken))
		require.ErrorIs(t, err, broken)
		require.NotErrorIs(t, err, quorumlock.ErrBackup)

		newer := bytes.Clone(whole)
		newer[len("quorumlock backup\n")]++
		_, err = backup.Inspect(bytes.NewReader(newer))
		require.ErrorIs(t, err, quorumlock.ErrFormat)
		require.NotErrorIs(t, err, quorumlock.ErrBackup)

		// None of them bootstraps a cluster, and nothing is written.
		again, err := backup.Inspect(bytes.NewReader(whole))
		require.NoError(t, err)
		require.Equal(t, info, again)
		for want, b := range map[error][]byte{quorumlock.ErrBackup: whole[:len(whole)-1], quorumlock.ErrFormat: newer} {
			dir := filepath.Join(t.TempDir(), "replica")
			_, err := quorumlock.Open(quorumlock.Options{ReplicaID: 1, Address: addr, Members: map[uint64]string{1: addr},
				Dir: dir, Restore: testenv.InFile(t, b)})
			require.ErrorIs(t, err, want)
			left, err := os.ReadDir(dir)
			require.NoError(t, err)
			require.Empty(t, left)
		}
	})
}

// A cluster bootstrapped from a backup: the store takes only its tokens and not those of
// grants that the backup does not know of, a tick is not claimed twice, what a LockDelay
// kept free is kept free, and nobody holds what the dead held. All that only after a full
// grace, over a log that loses, repeats and delays, while leaders change.
func TestRestore(t *testing.T) {
	for _, seed := range simlog.Seeds(t, testenv.Sized(t, 5, 1)) {
		groups := [][2]int{{1, 1}, {3, 3}, {1, 3}, {3, 1}, {1, 1}}[seed%5] // of the old cluster, and of the new one
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("%s=%d", testenv.SeedVar, seed)
				}
			}()
			old := simtest.NewLog(seed, 5)
			nodes := make(map[uint64]*quorumlock.Node)
			for _, id := range old.IDs() {
				o := old.Options(id)
				o.Groups = groups[0]
				nodes[id] = old.Open(t, o)
			}
			defer simtest.CloseAll(t, nodes)
			s, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.TTL(40*time.Second))
			require.NoError(t, err)
			_, err = s.Acquire(simtest.Soon(t), "account", quorumlock.LockDelay(30*time.Second))
			require.NoError(t, err)
			_, err = nodes[2].Acquire(simtest.Soon(t), "report", quorumlock.MinHold(20*time.Second))
			require.NoError(t, err)
			_, err = nodes[3].Acquire(simtest.Soon(t), "plain")
			require.NoError(t, err)
			for i := range int64(2*backup.ItemsPerPart + 7) {
				first, err := nodes[4].ClaimTick(simtest.Soon(t), fmt.Sprintf("job %04d", i), 1000+i)
				require.NoError(t, err)
				require.True(t, first)
			}
			file, info := simtest.BackupOf(t, nodes[5])
			require.Len(t, info.Groups, groups[0])
			known, jobCount := fencing.Token(0), 0
			for _, g := range info.Groups {
				known, jobCount = max(known, g.Token), jobCount+g.Jobs
			}
			require.Equal(t, 2*backup.ItemsPerPart+7, jobCount)

			// What the backup does not know of: grants, after which the majority is lost.
			var store fencing.MemGuard
			var last fencing.Token
			for range 100 {
				require.NoError(t, nodes[1].Do(simtest.Soon(t), "invoice", func(ctx context.Context, token fencing.Token) error {
					last = token
					return store.Admit(ctx, "invoice", token)
				}))
			}
			require.Greater(t, last, known)
			simtest.CloseAll(t, nodes)

			begun := time.Now()
			sim, nodes := simtest.OpenRestored(t, seed, file, groups[1],
				simlog.Faults{Drop: 0.1, Duplicate: 0.1, Late: 0.1, Delay: 20 * time.Millisecond, Snapshot: 0.2})
			defer simtest.CloseAll(t, nodes)
			for range 4 {
				simtest.Elapse(12 * time.Second)
				sim.MoveLeader()
			}
			for _, n := range nodes {
				require.NoError(t, n.Ready(simtest.Soon(t)))
			}
			require.GreaterOrEqual(t, time.Since(begun), 40*time.Second, "no full grace for what the dead believe in")

			for _, n := range nodes {
				for i := int64(0); i < 2*backup.ItemsPerPart+7; i += 101 {
					again, err := n.ClaimTick(simtest.Soon(t), fmt.Sprintf("job %04d", i), 1000+i)
					require.NoError(t, err)
					require.False(t, again, "job %d ran twice", i)
				}
			}
			jobs, err := nodes[1].Jobs(simtest.Soon(t), "")
			require.NoError(t, err)
			require.Len(t, jobs, 2*backup.ItemsPerPart+7)

			require.NoError(t, nodes[2].Do(simtest.Soon(t), "invoice", func(ctx context.Context, token fencing.Token) error {
				require.Greater(t, token, last)
				require.NoError(t, store.Admit(ctx, "invoice", token))
				require.ErrorIs(t, store.Admit(ctx, "invoice", last), fencing.ErrStale, "one that still runs of the lost cluster")
				return nil
			}))
			_, err = nodes[3].TryAcquire(simtest.Soon(t), "plain")
			require.NoError(t, err, "its holder is gone")
			for name, d := range map[string]time.Duration{"account": 30 * time.Second, "report": 20 * time.Second} {
				h, err := nodes[4].Acquire(simtest.Soon(t), name)
				require.NoError(t, err)
				require.GreaterOrEqual(t, time.Since(begun), 40*time.Second+d, "%s is to be kept free for %v", name, d)
				require.NoError(t, h.Release(simtest.Soon(t)))
			}
			require.Equal(t, []int{wire.Version}, simtest.LevelsInForce(nodes))
			simtest.CloseAll(t, nodes)
			sim.Strays.Wait()
		})
	}
}

// Clients of a lost cluster still run, and reach the new one at once. They are granted nothing before all is restored, and then go on
// by themselves, whatever numbers they had.
func TestClientsWaitForTheRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := simtest.NewLog(1, 5)
		nodes := old.OpenAll(t)
		defer simtest.CloseAll(t, nodes)
		l := simtest.NewLinks(nodes)
		defer l.Serving.Wait()
		defer l.Cut()
		var clients []*quorumlock.Node
		for range 2 {
			c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, l.Dial)
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			clients = append(clients, c)
		}
		backup, _ := simtest.BackupOf(t, nodes[1])
		held, err := clients[0].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		l.Cut()
		simtest.CloseAll(t, nodes)

		begun := time.Now()
		_, restored := simtest.OpenRestored(t, 2, backup, 1, simlog.Faults{})
		defer simtest.CloseAll(t, restored)
		l.Mu.Lock()
		l.Nodes = restored
		l.Mu.Unlock()
		l.Way.SetReachable(1, 2, 3, 4, 5)
		<-held.Done()
		for _, c := range clients {
			require.NoError(t, c.Do(simtest.Soon(t), "job", func(_ context.Context, token fencing.Token) error {
				require.GreaterOrEqual(t, time.Since(begun), quorumlock.DefaultSessionTTL)
				require.Greater(t, token, held.Token())
				return nil
			}))
		}
		for _, n := range restored {
			require.NoError(t, n.Ready(simtest.Soon(t)))
		}
	})
}

// An initial member that restarts before all is restored goes on waiting, with the backup or
// without; the last part is not missed by one that was not there.
func TestRestoreGoesOnAfterRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := simtest.NewLog(1, 5)
		nodes := old.OpenAll(t)
		defer simtest.CloseAll(t, nodes)
		for i := range int64(backup.ItemsPerPart + 1) {
			_, err := nodes[1].ClaimTick(simtest.Soon(t), fmt.Sprint("job ", i), 5)
			require.NoError(t, err)
		}
		backup, _ := simtest.BackupOf(t, nodes[1])
		simtest.CloseAll(t, nodes)

		s, nodes := simtest.OpenRestored(t, 1, backup, 1, simlog.Faults{})
		defer simtest.CloseAll(t, nodes)
		s.Cut(5)
		first := make(chan struct{}) // closed with the first of two parts
		s.Alter(func() {
			s.Committed = func(entry []byte) {
				var e wire.Entry
				isPart := wire.DecodeEntry(entry, &e) == nil && len(e.Commands) > 0 && e.Commands[0].Op == wire.Restore
				if isPart && !testenv.IsClosed(first) {
					close(first)
					s.Faults.Delay = time.Second // and the second one takes its time
				}
			}
		})
		reopen := func(id uint64, path string) {
			require.NoError(t, nodes[id].Close())
			o := s.Options(id)
			o.Restore = path
			nodes[id] = s.Open(t, o)
		}
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		reopen(3, testenv.InFile(t, backup))
		simtest.Elapse(quorumlock.DefaultSessionTTL / 3)
		for _, n := range nodes {
			require.False(t, n.Status().Ready)
			require.Zero(t, n.Status().Groups[0].Token)
		}
		<-first
		leader, _ := probe.Engine(nodes[2], 0).Leader()
		reopen(leader, testenv.InFile(t, backup))
		for id := uint64(1); id <= 4; id++ {
			require.NoError(t, nodes[id].Ready(simtest.Soon(t)))
			probe.View(nodes[id], 0, func(state lockfsm.View) { require.EqualValues(t, 2, state.Origin().PartsDone) })
		}
		require.False(t, nodes[5].Status().Ready)
		s.Heal()
		require.NoError(t, nodes[5].Ready(simtest.Soon(t)))
		first500, err := nodes[5].ClaimTick(simtest.Soon(t), "job 500", 5)
		require.NoError(t, err)
		require.False(t, first500)
		simtest.Settled(t, nodes)
	})
}

// A replica that joins knows nothing of the backup and would not wait for it: nobody is
// added before all is restored.
func TestNobodyJoinsBeforeAllIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := simtest.NewLog(1, 5)
		nodes := old.OpenAll(t)
		defer simtest.CloseAll(t, nodes)
		_, err := nodes[1].Acquire(simtest.Soon(t), "account", quorumlock.LockDelay(time.Minute))
		require.NoError(t, err)
		backup, info := simtest.BackupOf(t, nodes[1])
		simtest.CloseAll(t, nodes)

		s, nodes := simtest.OpenRestored(t, 1, backup, 1, simlog.Faults{})
		defer simtest.CloseAll(t, nodes)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, nodes[1].Admin().AddReplica(ctx, 6, simlog.Address(6)), context.DeadlineExceeded)
		require.NoError(t, nodes[1].Admin().AddReplica(simtest.Soon(t), 6, simlog.Address(6)))
		nodes[6] = s.Open(t, s.Options(6))
		_, err = nodes[6].TryAcquire(simtest.Soon(t), "account")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		h, err := nodes[6].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Greater(t, h.Token(), info.Groups[0].Token)
		for _, n := range nodes {
			require.NoError(t, n.Ready(simtest.Soon(t)))
		}
	})
}

// captureBackup writes a backup straight to w, without the spool file of Admin.Backup.
func captureBackup(ctx context.Context, n *quorumlock.Node, w io.Writer) error {
	return backup.Capture(ctx, probe.Parts(n).Local, w)
}

func TestGracePeriodCountsTowardsTheDelayOfASlot(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		simtest.AwaitFeatureLevel(t, nodes, wire.Version)
		simtest.Acquired(t, nodes[1], simtest.NameInSlot(0, 0))
		_, err := nodes[1].Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(time.Second))
		require.NoError(t, err)
		var file bytes.Buffer
		require.NoError(t, nodes[1].Admin().Backup(simtest.Soon(t), &file))
		delays := func(grace, minGrace time.Duration) map[string]time.Duration {
			var c backup.Carryover
			require.NoError(t, c.AddBackup(bytes.NewReader(file.Bytes()), grace, minGrace))
			return c.Holds[""]
		}
		require.Equal(t, map[string]time.Duration{"job": time.Second}, delays(10*time.Second, 10*time.Second))
		const ownerTTL, slotDelay, grace = 5 * time.Second, 4 * time.Second, time.Second
		require.Equal(t, ownerTTL-grace+slotDelay-grace, delays(grace, 10*time.Second)[shard.SlotName(0)])
		require.Equal(t, slotDelay-grace, delays(10*time.Second, grace)[shard.SlotName(0)], "the next founder may wait less")
	})
}
