//go:build unix

package replica

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func init() {
	childRoles["removed"] = childRemoved
	childRoles["full-disk"] = childFullDisk
	childRoles["panic-in-apply"] = childPanicInApply
	childRoles["fail-save"] = childFailSave
	childRoles["panic-past-the-log"] = childPanicPastTheLog
	childRoles["damage"] = childDamage
	childRoles["count"] = childCount
}

// childReplica opens the only replica of a cluster.
func childReplica(dir, addr string, m *listMachine, change func(o *Config)) (raft.Host, error) {
	o := Config{
		ReplicaID: 1,
		Address:   addr,
		Members:   map[uint64]string{1: addr},
		Dir:       dir,
		Logger:    testenv.Logger(nil),

		ElectionTimeout: 200 * time.Millisecond,

		OnFatal: func(err error) { fmt.Println("> fatal:", strings.ReplaceAll(err.Error(), "\n", " ")) },
	}
	if change != nil {
		change(&o)
	}
	e, _, err := Open(completed(o), []raft.StateMachine{m}, raft.Events{})
	return e, err
}

func childPropose(e raft.Host, cmd string) error {
	ctx, cancel := context.WithTimeout(context.Background(), enough)
	defer cancel()
	return testenv.ProposeAgain(ctx, e.Group(0), cmd)
}

func childRemoved(args []string) error {
	e, err := childReplica(args[0], args[1], newListMachine(), snapshotEvery(20))
	if err != nil {
		return err
	}
	parts, err := filepath.Glob(args[2])
	if err != nil || len(parts) != 1 {
		return fmt.Errorf("%v: %w", parts, err)
	}
	if err := errors.Join(childPropose(e, "before"), os.RemoveAll(parts[0]), childPropose(e, "after")); err != nil {
		return err
	}
	fmt.Println("> goes on")
	for start := time.Now(); time.Since(start) < enough; { // until a snapshot is due and has failed
		if err := childPropose(e, "x"); err != nil {
			return err
		}
	}
	return nil
}

// A directory that is removed under a replica, in whole or in part, is missed when the
// next snapshot is due. OnFatal hears that it is gone, which the engine alone would have
// told nobody.
func TestReplicaDirectoryRemoved(t *testing.T) {
	testenv.SkipRealTime(t)
	for part, gone := range map[string]string{"": dragonboatDirName, dragonboatDirName: dragonboatDirName, dragonboatDirName + "/*/*/snapshot-part-1": "snapshot-1-1"} {
		dir := testenv.MemoryDir(t)
		next, _ := childProcess(t, "removed", dir, testenv.FreeAddresses(t, 1)[0], filepath.Join(dir, part))
		require.Equal(t, "goes on", next())
		line := next()
		require.Contains(t, line, "fatal: ")
		require.Contains(t, line, gone+" was removed")
		require.Contains(t, line, dir)
		require.Equal(t, "ended", next())
	}
}

// childFullDisk lets no file grow any more, which is what a full disk does.
func childFullDisk(args []string) error {
	signal.Ignore(syscall.SIGXFSZ)
	e, err := childReplica(args[0], args[1], newListMachine(), nil)
	if err != nil {
		return err
	}
	if err := childPropose(e, "before"); err != nil {
		return err
	}
	if err := unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: 1, Max: 1}); err != nil {
		return err
	}
	fmt.Println("> full")
	err = childPropose(e, "after")
	fmt.Println("> went on:", err)
	return nil
}

// A disk that fails stops the process: nothing is acknowledged that is not on
// the disk. OnFatal hears which file it was and why, and then nothing else happens.
func TestReplicaFullDisk(t *testing.T) {
	dir := testenv.MemoryDir(t)
	next, _ := childProcess(t, "full-disk", dir, testenv.FreeAddresses(t, 1)[0])
	require.Equal(t, "full", next())
	line := next()
	require.Contains(t, line, "fatal: ")
	require.Contains(t, line, dir)
	require.Contains(t, line, "cannot be trusted any more")
	require.Contains(t, line, syscall.EFBIG.Error())
	require.Equal(t, "ended", next())
}

// A snapshot that cannot be read, or not be found where it was, is noticed
// before the engine stops the process over it.
func TestReplicaDamagedSnapshot(t *testing.T) { synctest.Test(t, testReplicaDamagedSnapshot) }

func testReplicaDamagedSnapshot(t *testing.T) {
	c := newSimulatedReplicas(t, 1, snapshotEvery(20))
	c.openAll()
	// While one is written none is begun, so the second may take any number of entries.
	for i := 0; i < 60 || c.running[1].saves() < 2 && i < 100_000; i++ {
		c.propose(1, fmt.Sprint(i))
	}
	require.GreaterOrEqual(t, c.running[1].saves(), 2)
	c.close(1)
	for name, damage := range map[string]func(raw []byte) []byte{
		"a flipped byte":  func(raw []byte) []byte { raw[(snapshotHeaderSize+len(raw))/2] ^= 1; return raw },
		"in the header":   func(raw []byte) []byte { raw[12] ^= 1; return raw },
		"of the header":   func(raw []byte) []byte { raw[2] ^= 1; return raw },
		"in the tail":     func(raw []byte) []byte { raw[len(raw)-snapshotTailSize] ^= 1; return raw },
		"truncated":       func(raw []byte) []byte { return raw[:len(raw)-30] },
		"truncated a lot": func(raw []byte) []byte { return raw[:100] },
		"empty":           func([]byte) []byte { return nil },
	} {
		restore := damageSnapshots(t, c.options[1].Dir, damage)
		_, err := c.tryOpen(1)
		require.ErrorIs(t, err, errs.ErrDirectory, name)
		require.ErrorContains(t, err, ".gbsnap", name)
		restore()
	}
	c.open(1)
	c.running[1].awaitLen(t, 60)
	c.close(1)

	before1 := c.options[1].Dir
	moved := filepath.Join(testenv.MemoryDir(t), "moved")
	require.NoError(t, os.Rename(before1, moved))
	c.change(1, func(o *Config) { o.Dir = moved })
	_, err := c.tryOpen(1)
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, before1)
	require.NoError(t, os.Symlink(moved, before1)) // no help: the path is resolved
	c.change(1, func(o *Config) { o.Dir = before1 })
	_, err = c.tryOpen(1)
	require.ErrorIs(t, err, errs.ErrDirectory)
}

// childDamage opens copies of the directory whole, each with one file of the
// engine's damaged, and says what came of it.
func childDamage(args []string) error {
	whole, dir, addr := args[0], args[1], args[2]
	return fs.WalkDir(os.DirFS(filepath.Join(whole, dragonboatDirName)), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		raw, err := os.ReadFile(filepath.Join(whole, dragonboatDirName, path))
		if err != nil {
			return err
		}
		for _, damaged := range [][]byte{nil, raw[:len(raw)/2], flip(raw, len(raw)/2), flip(raw, 60), bytes.Repeat([]byte{0xa5}, 100)} {
			err := errors.Join(
				os.RemoveAll(dir),
				os.CopyFS(dir, os.DirFS(whole)),
				os.WriteFile(filepath.Join(dir, dragonboatDirName, path), damaged, 0o600))
			if err != nil {
				return err
			}
			e, err := childReplica(dir, addr, newListMachine(), nil)
			switch {
			case err == nil:
				fmt.Println("> opened", filepath.Base(path))
				err = e.Close()
			case errors.Is(err, errs.ErrDirectory):
				fmt.Println("> refused", filepath.Base(path))
				err = nil
			}
			if err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
		}
		return nil
	})
}

// Whatever is wrong with the engine's files, Open says so and lets go of all
// that it had opened.
func TestReplicaDamagedEngine(t *testing.T) {
	testenv.SkipSlow(t)
	c := newReplicas(t, 1, snapshotEvery(20))
	c.openAll()
	c.leader()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	for i := range 25 { // so many that one snapshot is due, and not two, however long it takes
		require.NoError(t, c.running[1].Propose(ctx, fmt.Appendf(nil, "%0200d", i)))
	}
	testenv.Eventually(t, "the snapshot is on disk", func() bool { return c.running[1].SnapshotIndex() > 0 })
	c.close(1)
	o := c.options[1]
	whole := filepath.Join(testenv.MemoryDir(t), "whole")
	require.NoError(t, os.CopyFS(whole, os.DirFS(o.Dir)))
	next, _ := childProcess(t, "damage", whole, o.Dir, o.Address)
	outcome := make(map[string]int)
	for line := next(); line != "ended"; line = next() {
		require.NotContains(t, line, "error")
		require.NotContains(t, line, "fatal")
		outcome[regexp.MustCompile(`(snapshot|reached)-[\w-]+`).ReplaceAllString(line, "$1")]++
	}
	require.Equal(t, map[string]int{
		"opened NODEHOST.ID":       5, // written anew
		"opened dragonboat.ds":     5,
		"opened START":             5, // no peer has seen its only start
		"refused 0000000001.log":   3,
		"opened 0000000001.log":    2, // its second half was never used
		"refused snapshot.gbsnap":  4,
		"opened snapshot.gbsnap":   1, // its header has room
		"opened snapshot.metadata": 5, // of no use any more
		"opened LOCK":              5,
		"opened reached":           5, // only its name counts
	}, outcome)
}

// childCount tells how many entries a replica has, the one that it adds included. What takes long it adds twice, which does
// not count.
func childCount(args []string) error {
	m := newListMachine()
	e, err := childReplica(args[0], args[1], m, nil)
	if errors.Is(err, errs.ErrDirectory) {
		fmt.Println("> refused:", strings.ReplaceAll(err.Error(), "\n", " "))
		return nil
	}
	if err != nil {
		return err
	}
	if err := childPropose(e, "more"); err != nil {
		return err
	}
	fmt.Println("> entries:", slices.Index(m.snapshotOfList(), "more")+1)
	return e.Close()
}

// The log of a replica that was never closed, as a crash leaves it, is opened; what was
// not written to its end, or never belonged to it, is cut off. Rot in front of that is
// refused: a promise may be in it.
func TestReplicaDamagedLog(t *testing.T) {
	testenv.SkipRealTime(t)
	c := newReplicas(t, 1)
	c.openAll()
	c.leader()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	for i := range 5 { // each once, however long it takes
		require.NoError(t, c.running[1].Propose(ctx, []byte(fmt.Sprint(i))))
	}
	o := c.options[1]
	crashed := filepath.Join(testenv.MemoryDir(t), "crashed")
	require.NoError(t, os.CopyFS(crashed, os.DirFS(o.Dir)))
	c.close(1)
	logs, err := filepath.Glob(filepath.Join(crashed, dragonboatDirName, "*", "*", "raftlog", "*.log"))
	require.NoError(t, err)
	require.Len(t, logs, 1)
	raw, err := os.ReadFile(logs[0])
	require.NoError(t, err)
	end := len(bytes.TrimRight(raw, "\x00"))
	outcome, wanted := make(map[string]func() string), make(map[string]string)
	for what, damage := range map[string]struct {
		log  []byte
		want string
	}{
		"nothing":               {raw, "entries: 6"},
		"garbage at the tail":   {append(bytes.Clone(raw[:end+8]), bytes.Repeat([]byte{0xa5}, 4096)...), "entries: 6"},
		"a torn tail":           {append(bytes.Clone(raw[:end-3]), make([]byte, len(raw)-end+3)...), "entries: 5"},
		"a file cut short":      {raw[:end-3], "cut short"},
		"zeroes at the tail":    {append(bytes.Clone(raw[:end-20]), make([]byte, 4096)...), "entries: 5"},
		"a bit before the tail": {flip(raw, end-100), "refused: "},
	} {
		require.NoError(t, os.WriteFile(logs[0], damage.log, 0o600))
		dir := filepath.Join(testenv.MemoryDir(t), "opened")
		require.NoError(t, os.CopyFS(dir, os.DirFS(crashed)))
		wanted[what] = damage.want
		outcome[what], _ = childProcess(t, "count", dir, testenv.FreeAddresses(t, 1)[0])
	}
	for what, next := range outcome {
		require.Contains(t, next(), wanted[what], what)
		require.Equal(t, "ended", next(), what)
	}
}

func flip(b []byte, at int) []byte {
	b = bytes.Clone(b)
	if len(b) > 0 {
		b[min(at, len(b)-1)] ^= 0xff
	}
	return b
}

// A directory whose log was written by the engine's own store is refused.
func TestReplicaLogOfAnotherStore(t *testing.T) { synctest.Test(t, testReplicaLogOfAnotherStore) }

func testReplicaLogOfAnotherStore(t *testing.T) {
	c := newSimulatedReplicas(t, 1)
	c.openAll()
	c.propose(1, "x")
	c.close(1)
	var flags []string
	require.NoError(t, filepath.WalkDir(c.options[1].Dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Base(path) == "dragonboat.ds" {
			flags = append(flags, path)
		}
		return err
	}))
	require.Len(t, flags, 1)
	status, err := os.ReadFile(flags[0])
	require.NoError(t, err)
	var written raftpb.RaftDataStatus
	require.NoError(t, written.Unmarshal(status[8:]))
	require.Equal(t, raftlog.Name, written.LogdbType)
	written.LogdbType, written.BinVer = "sharded-pebble", raftio.PlainLogDBBinVersion
	other, err := written.Marshal()
	require.NoError(t, err)
	sum := md5.Sum(other)
	require.NoError(t, os.WriteFile(flags[0], append(sum[8:], other...), 0o600))
	_, err = c.tryOpen(1)
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, "logdb type changed")
	require.NoError(t, os.WriteFile(flags[0], status, 0o600))
	c.open(1)
	c.running[1].awaitLen(t, 1)
	c.close(1)
}

func damageSnapshots(t *testing.T, dir string, damage func([]byte) []byte) (restore func()) {
	t.Helper()
	whole := make(map[string][]byte)
	require.NoError(t, filepath.WalkDir(filepath.Join(dir, dragonboatDirName), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".gbsnap") {
			return err
		}
		raw, err := os.ReadFile(path)
		require.NoError(t, err)
		whole[path] = bytes.Clone(raw)
		return os.WriteFile(path, damage(raw), 0o600)
	}))
	require.NotEmpty(t, whole)
	return func() {
		for path, raw := range whole {
			require.NoError(t, os.WriteFile(path, raw, 0o600))
		}
	}
}

func childPanicInApply(args []string) error {
	m := newListMachine()
	m.apply1 = func([]byte) { panic(errors.New("command version 99")) }
	e, err := childReplica(args[0], args[1], m, nil)
	if err != nil {
		return err
	}
	return childPropose(e, "hello")
}

// A machine that meets what it must not guess at stops the replica.
func TestReplicaMachinePanics(t *testing.T) {
	next, _ := childProcess(t, "panic-in-apply", testenv.MemoryDir(t), testenv.FreeAddresses(t, 1)[0])
	line := next()
	require.Contains(t, line, "fatal: ")
	require.Contains(t, line, "command version 99")
	require.Equal(t, "ended", next())
}

// stuckHandler is a log handler whose sink nobody reads.
type stuckHandler struct{ slog.Handler }

func (stuckHandler) Handle(context.Context, slog.Record) error { select {} }

// childPanicPastTheLog has a log that takes no line, and an OnFatal that asks the engine.
func childPanicPastTheLog(args []string) error {
	m := newListMachine()
	m.apply1 = func([]byte) { panic(errors.New("command version 99")) }
	var e raft.Host
	opened := make(chan struct{})
	e, err := childReplica(args[0], args[1], m, func(o *Config) {
		o.Logger = slog.New(stuckHandler{slog.NewTextHandler(os.Stderr, nil)})
		say := o.OnFatal
		o.OnFatal = func(err error) {
			<-opened
			e.Group(0).Leader()
			say(err)
		}
	})
	if err != nil {
		return err
	}
	close(opened)
	return childPropose(e, "hello")
}

// A log that is stuck keeps neither OnFatal from its word nor the process from its end.
func TestReplicaFatalPastABlockedLog(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("waits for the log handler to time out")
	}
	next, _ := childProcess(t, "panic-past-the-log", testenv.MemoryDir(t), testenv.FreeAddresses(t, 1)[0])
	line := next()
	require.Contains(t, line, "fatal: ")
	require.Contains(t, line, "command version 99")
	require.Equal(t, "ended", next())
}

func childFailSave(args []string) error {
	m := newListMachine()
	m.failSave = errors.New("no space left on device")
	e, err := childReplica(args[0], args[1], m, snapshotEvery(10))
	if err != nil {
		return err
	}
	for { // until the failed snapshot stops the process
		if err := childPropose(e, "hello"); err != nil {
			return err
		}
	}
}

// A snapshot that cannot be written stops the process: the log would grow for
// ever. OnFatal hears why.
func TestReplicaSnapshotCannotBeWritten(t *testing.T) {
	next, _ := childProcess(t, "fail-save", testenv.MemoryDir(t), testenv.FreeAddresses(t, 1)[0])
	line := next()
	require.Contains(t, line, "fatal:")
	require.Contains(t, line, "no space left on device")
	require.Equal(t, "ended", next())
}

// The engine keeps something of the first replica of a process forever. That
// must not be the state.
func TestReplicaIsForgotten(t *testing.T) {
	testenv.SkipRealTime(t)
	var machines []weak.Pointer[listMachine]
	for range 2 {
		c := newReplicas(t, 1)
		c.openAll()
		c.propose(1, "x")
		machines = append(machines, weak.Make(c.running[1].listMachine))
		c.close(1)
	}
	for i, m := range machines {
		late := time.After(enough)
		for m.Value() != nil {
			runtime.GC()
			select {
			case <-late:
				t.Fatalf("the state of replica %d is kept after close", i)
			default:
			}
		}
	}
}

// Importing the engine takes the standard logger over; it is given back.
func TestStandardLoggerIsGivenBack(t *testing.T) {
	require.IsType(t, os.Stderr, log.Writer()) // the engine sets one of its own
	require.Equal(t, log.LstdFlags, log.Flags())
	require.Empty(t, log.Prefix())
}

// withLogger has the engine's lines written to a buffer.
func withLogger(t *testing.T, onFatal func(error)) *bytes.Buffer {
	t.Helper()
	var out bytes.Buffer
	v := &reporter{logger: slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})), onFatal: onFatal}
	processReporters.add(v)
	t.Cleanup(func() { processReporters.remove(v) })
	return &out
}

func TestEngineLog(t *testing.T) { synctest.Test(t, testEngineLog) }

func testEngineLog(t *testing.T) {
	out := withLogger(t, nil)
	l := &dragonboatLogger{pkg: "raft"}
	l.Infof("index %d", 7)
	for range 1000 {
		l.Warningf("dropped %d", 1)
	}
	l.Errorf("failed")
	require.Contains(t, out.String(), "index 7")
	require.Equal(t, 1, strings.Count(out.String(), "dropped"), "a repeated warning is held back")
	line := l.limits["dropped %d"]
	for range 10 {
		line.nextAllowed = time.Now().Add(-1)
		l.Warningf("dropped %d", 2)
	}
	require.Contains(t, out.String(), "repeated=999")
	require.Equal(t, maxRepeatInterval, time.Until(line.nextAllowed), "and more and more")
	line.nextAllowed = time.Now().Add(-2 * maxRepeatInterval)
	l.Warningf("dropped %d", 3)
	require.Equal(t, minRepeatInterval, time.Until(line.nextAllowed))
	require.Equal(t, strings.Count(out.String(), "\n"), strings.Count(out.String(), "level=DEBUG"), "an operator needs none of it")
}

func TestEngineLogPanics(t *testing.T) {
	var said error
	withLogger(t, func(err error) { said = err })
	var l logger.ILogger = &dragonboatLogger{pkg: "raft"}
	cause := errors.New("disk gone")
	err := catchPanic("open", func() error { l.Panicf("cannot go on: %v", cause); return nil })
	require.ErrorContains(t, err, "disk gone")
	require.NoError(t, said, "who gets an error needs no last word")

	require.Panics(t, func() { l.Panicf("cannot go on: %v", cause) })
	require.ErrorContains(t, said, "disk gone")
	require.ErrorContains(t, catchPanic("x", func() error { panic("a string") }), "a string")
	require.ErrorIs(t, catchPanic("x", func() error { panic(cause) }), cause)
}

func TestLastWordsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		defer close(stuck)
		start := time.Now()
		reportFatal(errors.New("x"),
			&reporter{logger: testenv.Logger(t), onFatal: func(error) { <-stuck }},
			&reporter{logger: testenv.Logger(t), onFatal: func(error) { panic("no") }},
			&reporter{logger: testenv.Logger(t)})
		require.Equal(t, fatalTimeout, time.Since(start))
	})
}
