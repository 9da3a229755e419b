package datadir

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// markerOptions are those of replica 1 of three.
func markerOptions(dir string) Config {
	return Config{
		ReplicaID: 1,
		Members:   map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"},
		Dir:       dir,
		Cluster:   "test",
	}
}

// used makes a directory as a replica leaves it that has run once.
func used(t *testing.T) Config {
	t.Helper()
	o := markerOptions(t.TempDir())
	useOnce(t, o)
	return o
}

func useOnce(t *testing.T, o Config) *Dir {
	t.Helper()
	d, err := Open(o)
	require.NoError(t, err)
	_, err = d.Boot()
	require.NoError(t, err)
	require.NoError(t, d.MarkBootstrapped())
	d.Release()
	return d
}

func onHost(t *testing.T, name string) {
	t.Helper()
	before := hostname
	hostname = func() (string, error) { return name, nil }
	t.Cleanup(func() { hostname = before })
}

func TestMarkerRefuses(t *testing.T) {
	tests := []struct {
		name   string
		change func(t *testing.T, o *Config)
		is     error
		says   []string
	}{
		{"another cluster", func(_ *testing.T, o *Config) { o.Cluster = "staging" }, errs.ErrDirectory, []string{`"test"`, `"staging"`}},
		{"another replica", func(_ *testing.T, o *Config) { o.ReplicaID = 2 }, errs.ErrDirectory, []string{"replica 1", "not 2"}},
		{"another host", func(t *testing.T, _ *Config) { onHost(t, "pod-77") }, errs.ErrDirectory, []string{`"pod-77"`, "old name"}},
		{"a member more", func(_ *testing.T, o *Config) {
			o.Members = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1", 4: "d:1"}
		}, errs.ErrMembers, []string{"[1 2 3 4]", "[1 2 3]"}},
		{"a truncated marker", func(t *testing.T, o *Config) { edit(t, o, func(s string) string { return s[:len(s)/2] }) }, errs.ErrDirectory, []string{"damaged"}},
		{"an empty marker", func(t *testing.T, o *Config) { edit(t, o, func(string) string { return "" }) }, errs.ErrDirectory, []string{"damaged"}},
		{"a flipped digit", func(t *testing.T, o *Config) {
			edit(t, o, func(s string) string { return strings.Replace(s, `"epoch": 1`, `"epoch": 9`, 1) })
		}, errs.ErrDirectory, []string{"checksum"}},
		{"a newer marker", func(t *testing.T, o *Config) {
			edit(t, o, func(s string) string { return strings.Replace(s, `"format": 1`, `"format": 2`, 1) })
		}, errs.ErrDirectory, []string{"format 2"}},
		{"a lost marker", func(t *testing.T, o *Config) { require.NoError(t, os.Remove(filepath.Join(o.Dir, manifestName))) }, errs.ErrDirectory, []string{peerStoreName, "restore that file"}},
		{"a lost marker, no members", func(t *testing.T, o *Config) {
			require.NoError(t, os.Remove(filepath.Join(o.Dir, manifestName)))
			o.Members = nil
		}, errs.ErrDirectory, []string{peerStoreName}},
		{"a marker that cannot be read", func(t *testing.T, o *Config) {
			require.NoError(t, os.Remove(filepath.Join(o.Dir, manifestName)))
			require.NoError(t, os.Mkdir(filepath.Join(o.Dir, manifestName), 0o700))
		}, errs.ErrDirectory, nil},
		{"a file in place of the directory", func(t *testing.T, o *Config) {
			o.Dir = filepath.Join(o.Dir, peerStoreName)
		}, errs.ErrDirectory, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o := used(t)
			before := listing(t, o.Dir)
			tt.change(t, &o)
			d, err := Open(o)
			require.ErrorIs(t, err, tt.is)
			require.Nil(t, d)
			for _, s := range tt.says {
				require.ErrorContains(t, err, s)
			}
			if tt.is == errs.ErrMembers || strings.HasPrefix(tt.name, "another") {
				require.Equal(t, before, listing(t, o.Dir), "a refused start changes nothing")
			}
		})
	}
}

func edit(t *testing.T, o *Config, change func(string) string) {
	t.Helper()
	name := filepath.Join(o.Dir, manifestName)
	raw, err := os.ReadFile(name)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, []byte(change(string(raw))), 0o600))
}

func listing(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		raw, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		fmt.Fprintf(&all, "%s: %s\n", e.Name(), raw)
	}
	return all.String()
}

func TestMarkerAllows(t *testing.T) {
	tests := []struct {
		name   string
		change func(t *testing.T, o *Config)
	}{
		{"the same", func(*testing.T, *Config) {}},
		{"no members on a restart", func(_ *testing.T, o *Config) { o.Members = nil }},
		{"join on a restart", func(_ *testing.T, o *Config) { o.Members, o.Join = nil, true }},
		{"other addresses", func(_ *testing.T, o *Config) {
			o.Members = map[uint64]string{1: "x:1", 2: "y:1", 3: "z:1"}
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o := used(t)
			first, err := Open(o)
			require.NoError(t, err)
			first.Release()
			tt.change(t, &o)
			d := useOnce(t, o)
			require.EqualValues(t, 2, d.identity.Epoch)
			require.Equal(t, first.identity.diskID(), d.identity.diskID())
			require.Equal(t, first.identity.membersHash(), d.identity.membersHash())
			if o.Members != nil {
				require.Equal(t, o.Members, d.identity.InitialMembers)
			}
		})
	}
}

func TestMarkerFirstStart(t *testing.T) {
	t.Run("nothing to go by", func(t *testing.T) {
		o := markerOptions(filepath.Join(t.TempDir(), "new"))
		o.Members = nil
		_, err := Open(o)
		require.ErrorIs(t, err, errs.ErrOptions)
		require.ErrorContains(t, err, "Members, or Join")
		require.NoDirExists(t, o.Dir)
	})
	t.Run("foreign files", func(t *testing.T) {
		o := markerOptions(t.TempDir())
		require.NoError(t, os.WriteFile(filepath.Join(o.Dir, "thesis.txt"), nil, 0o600))
		_, err := Open(o)
		require.ErrorIs(t, err, errs.ErrDirectory)
		require.ErrorContains(t, err, "thesis.txt")
	})
	t.Run("a fresh mount", func(t *testing.T) {
		o := markerOptions(t.TempDir())
		require.NoError(t, os.Mkdir(filepath.Join(o.Dir, "lost+found"), 0o700))
		require.NoError(t, os.Mkdir(filepath.Join(o.Dir, ".snapshot"), 0o500))
		useOnce(t, o)
	})
	t.Run("joined", func(t *testing.T) {
		o := markerOptions(t.TempDir())
		o.Members, o.Join = nil, true
		d := useOnce(t, o)
		require.True(t, d.identity.Joined)
		require.Zero(t, d.identity.membersHash())
		_, err := Open(markerOptions(o.Dir))
		require.ErrorIs(t, err, errs.ErrMembers)
	})
}

// A first start that was cut short keeps its storage, since peers may have it
// on record, and throws away what its engine wrote, since nobody heard of it.
func TestMarkerCutShort(t *testing.T) {
	o := markerOptions(t.TempDir())
	d, err := Open(o)
	require.NoError(t, err)
	_, err = d.Boot()
	require.NoError(t, err)
	half := filepath.Join(d.file(dragonboatDirName), "half")
	require.NoError(t, os.MkdirAll(half, 0o700))
	d.Release()

	o.Members[4] = "d:1" // what was mistaken may be mended
	onHost(t, "renamed")
	again := useOnce(t, o)
	require.Equal(t, d.identity.diskID(), again.identity.diskID())
	require.EqualValues(t, 2, again.identity.Epoch)
	require.NoDirExists(t, half)
	require.Len(t, again.identity.InitialMembers, 4)

	require.NoError(t, os.MkdirAll(half, 0o700))
	useOnce(t, o)
	require.DirExists(t, half, "what a bootstrapped replica wrote is never thrown away")
}

// A start that takes itself for the first would delete the engine's files.
func TestUnfinishedFirstStartWithASnapshot(t *testing.T) {
	o := markerOptions(t.TempDir())
	d := useOnce(t, o)
	snapshot := filepath.Join(d.hostDir(), "snapshot-0000000000000007")
	require.NoError(t, os.MkdirAll(snapshot, 0o700))
	require.NoError(t, d.update(func(m *manifestFile) { m.State = stateBootstrapping }))

	_, err := Inspect(o.Dir)
	require.ErrorIs(t, err, errs.ErrDirectory)
	d, err = Open(o)
	require.NoError(t, err)
	defer d.Release()
	_, err = d.Boot()
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, manifestName+" was restored from an older copy. Restore the files")
	require.DirExists(t, snapshot)
}

func TestMarkerLostRecord(t *testing.T) {
	o := used(t)
	require.NoError(t, os.Remove(filepath.Join(o.Dir, peerStoreName)))
	d, err := Open(o)
	require.NoError(t, err)
	defer d.Release()
	_, err = d.Boot()
	require.ErrorIs(t, err, errs.ErrDirectory, "without its record a replica would trust a wiped one")
}

func TestDirectoryInUse(t *testing.T) {
	const holdEnv = "QUORUMLOCK_TEST_HOLD"
	if dir := os.Getenv(holdEnv); dir != "" { // the child process
		d, err := Open(markerOptions(dir))
		require.NoError(t, err)
		defer d.Release()
		fmt.Println("held")
		_, _ = io.Copy(io.Discard, os.Stdin)
		return
	}
	o := used(t)
	d, err := Open(o)
	require.NoError(t, err)
	link := filepath.Join(t.TempDir(), "link")
	require.NoError(t, os.Symlink(o.Dir, link))
	other := o
	other.Dir = link
	_, err = Open(other)
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, "in use by this process")
	d.Release()
	d.Release() // idempotent

	held := make(chan string, 1)
	child, err := subprocess.Start(subprocess.Self(holdEnv+"="+o.Dir, "-test.run=^TestDirectoryInUse$"), subprocess.Options{ReadStdout: func(out io.Reader) {
		line, _ := bufio.NewReader(out).ReadString('\n')
		held <- line
	}})
	require.NoError(t, err)
	defer child.KillAndWait()
	require.Equal(t, "held\n", <-held)
	_, err = Open(o)
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, "in use by another process (pid ")
	child.KillAndWait() // the lock is free at once
	d, err = Open(o)
	require.NoError(t, err)
	d.Release()
}

// TestDirectoryNameIsSynced: a machine that loses its power must not lose the name of a
// directory in which a replica has promised things.
func TestDirectoryNameIsSynced(t *testing.T) {
	real := syncDir
	defer func() { syncDir = real }()
	var synced []string
	syncDir = func(dir string) error {
		synced = append(synced, dir)
		return real(dir)
	}
	root := t.TempDir()
	o := Config{Dir: filepath.Join(root, "a", "b"), ReplicaID: 1, Cluster: "c", Members: map[uint64]string{1: "127.0.0.1:1"}}
	d, err := Open(o)
	require.NoError(t, err)
	unlockFile(d.lock)
	openDirs.release(d.path)
	require.ElementsMatch(t, []string{filepath.Join(root, "a"), root}, synced, "each new name, in its parent")

	broken := errors.New("no sync")
	syncDir = func(string) error { return broken }
	o.Dir = filepath.Join(root, "c")
	_, err = Open(o)
	require.ErrorIs(t, err, broken)
	require.ErrorIs(t, err, errs.ErrDirectory)
}

// The marker of a directory is read by later versions, and its checksum covers the names and the
// order of its fields.
func TestMarkerKeepsItsFormat(t *testing.T) {
	b, err := json.Marshal(manifestFile{Format: 1, State: stateBootstrapped, Cluster: "c", Replica: 2, Hostname: "h", OriginalHostname: "o", Path: "/p",
		DiskID: "s", Epoch: 3, Incarnation: 4, Joined: true, Removed: true, InitialMembers: map[uint64]string{1: "a:1"}, Backup: "b", Groups: 5,
		ExecShards: 6, LogShards: 7, Sum: "x"})
	require.NoError(t, err)
	require.Equal(t, `{"format":1,"state":"bootstrapped","cluster":"c","replica":2,"hostname":"h","home":"o","path":"/p",`+
		`"storage":"s","epoch":3,"life":4,"joined":true,"removed":true,"founders":{"1":"a:1"},"backup":"b","groups":5,`+
		`"executors":6,"log_shards":7,"sum":"x"}`, string(b))
}
