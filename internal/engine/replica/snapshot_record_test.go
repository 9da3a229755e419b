package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// An image is the content of a directory by relative path. A path that ends with a slash is a directory.
type image map[string]string

func imageOf(dir string) (image, error) {
	all := make(image)
	return all, fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == lockName || path == "." {
			return err
		}
		if e.IsDir() {
			all[path+"/"] = ""
			return nil
		}
		raw, err := os.ReadFile(filepath.Join(dir, path))
		all[path] = string(raw)
		return err
	})
}

func takeImage(t *testing.T, dir string) image {
	t.Helper()
	all, err := imageOf(dir)
	require.NoError(t, err)
	return all
}

// put makes dir hold the image and nothing else. It writes only what differs.
func (im image) put(t *testing.T, dir string) {
	t.Helper()
	now := takeImage(t, dir)
	for path := range now {
		if _, stays := im[path]; !stays {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, path)))
		}
	}
	for path, content := range im {
		if was, there := now[path]; there && was == content {
			continue
		}
		require.NoError(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(path)), 0o700))
		if !strings.HasSuffix(path, "/") {
			require.NoError(t, os.WriteFile(filepath.Join(dir, path), []byte(content), 0o600))
		}
	}
}

// with returns the image in which the paths that contain part are those of other, which may be nil.
func (im image) with(part string, other image) image {
	mixed := make(image)
	for path, content := range im {
		if !strings.Contains(path, part) {
			mixed[path] = content
		}
	}
	for path, content := range other {
		if strings.Contains(path, part) {
			mixed[path] = content
		}
	}
	return mixed
}

// paths returns those that contain part, in order.
func (im image) paths(part string) (found []string) {
	for path := range im {
		if strings.Contains(path, part) {
			found = append(found, path)
		}
	}
	slices.Sort(found)
	return found
}

// snapshot has a replica take a snapshot of a group, and keep no entries behind it.
func (c *replicas) snapshot(id uint64, group int) {
	c.t.Helper()
	c.settle()
	r := c.running[id].host.(*Replica)
	state, err := r.host.RequestSnapshot(shardIDOf(group), dragonboat.SnapshotOption{OverrideCompactionOverhead: true}, snapshotTimeout)
	require.NoError(c.t, err)
	require.NoError(c.t, r.awaitResult(c.t.Context(), state))
	c.settle()
}

// A history is the directory of a lone replica after each of three starts. In the last two, its last group took a snapshot.
type history struct {
	*replicas
	dir                  string
	first, older, latest image
}

func newHistory(t *testing.T, change ...func(*Config)) history {
	h := history{replicas: newSimulatedReplicas(t, 1, change...)}
	h.dir = h.options[1].Dir
	last := max(h.options[1].Groups, 1) - 1
	for start, im := range []*image{&h.first, &h.older, &h.latest} {
		h.open(1)
		h.leader()
		for group := range last + 1 {
			require.NoError(t, testenv.ProposeAgain(t.Context(), h.running[1].host.Group(group), fmt.Sprint(start)))
		}
		if start > 0 {
			h.snapshot(1, last)
		}
		require.NoError(t, h.running[1].host.(*Replica).dir.MarkBootPublished(t.Context()))
		h.close(1)
		*im = takeImage(t, h.dir)
	}
	return h
}

// opensWhole checks that the directory gives a replica with all that was proposed.
func (h history) opensWhole(what string) {
	h.t.Helper()
	_, err := h.tryOpen(1)
	require.NoError(h.t, err, what)
	require.Equal(h.t, []string{"0", "1", "2"}, slices.Compact(h.converge(3)), what)
	h.close(1)
}

func TestLogAndSnapshotDisagree(t *testing.T) { synctest.Test(t, testLogAndSnapshotDisagree) }

func testLogAndSnapshotDisagree(t *testing.T) {
	h := newHistory(t, func(o *Config) { o.Groups = 2 })
	file, former := h.latest.paths(".gbsnap")[0], h.older.paths(".gbsnap")[0]
	dir, flag := filepath.Dir(file), filepath.Dir(file)+"/"+snapshotPendingFlag
	for what, damaged := range map[string]image{
		"no file":                      h.latest.with(file, nil),
		"no directory":                 h.latest.with(dir, nil),
		"no directory of the group":    h.latest.with("snapshot-part-", nil),
		"an empty file":                h.latest.with(file, image{file: ""}),
		"the former snapshot":          h.latest.with("snapshot-part-", h.older),
		"the former under its name":    h.latest.with(file, image{file: h.older[former]}),
		"a damaged flag":               h.latest.with(flag, image{flag: "cut"}),
		"a log without a snapshot":     h.latest.with(raftlog.Directory, h.first),
		"a log with the former":        h.latest.with(raftlog.Directory, h.older),
		"that log, and both snapshots": h.latest.with(raftlog.Directory, h.older).with(filepath.Dir(former), h.older),
	} {
		damaged.put(t, h.dir)
		before := takeImage(t, h.dir)
		_, inspected := datadir.Inspect(h.dir)
		_, opened := h.tryOpen(1)
		for _, err := range []error{inspected, opened} {
			require.ErrorIs(t, err, errs.ErrDirectory, what)
			require.ErrorContains(t, err, filepath.FromSlash(dir), what)
			require.Regexp(t, "ReplaceReplica|delete that file", err.Error(), what)
		}
		require.True(t, maps.Equal(before, takeImage(t, h.dir)), "%s: the refusal changed the directory", what)
	}
	h.latest.put(t, h.dir)
	h.opensWhole("put back")
}

// crashFS takes an image of dir before each change to a snapshot there: what a crash at that moment would leave.
type crashFS struct {
	vfs.FS
	dir string

	mu     sync.Mutex
	images []image
	err    error
}

func (c *crashFS) step(name string, change func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if strings.HasPrefix(name, c.dir) && strings.Contains(name, "snapshot-0") {
		im, err := imageOf(c.dir)
		c.images, c.err = append(c.images, im), errors.Join(c.err, err)
	}
	return change()
}

func (c *crashFS) Rename(from, to string) error {
	return c.step(from, func() error { return c.FS.Rename(from, to) })
}

func (c *crashFS) Remove(name string) error {
	return c.step(name, func() error { return c.FS.Remove(name) })
}

// RemoveAll goes by name, which is the worst order: the flag is first.
func (c *crashFS) RemoveAll(name string) error {
	inside, _ := os.ReadDir(name) // none if it is a file
	for _, e := range inside {
		if err := c.Remove(filepath.Join(name, e.Name())); err != nil {
			return err
		}
	}
	return c.step(name, func() error { return c.FS.RemoveAll(name) })
}

// OpenDir is called for each sync of a directory, so also between a snapshot's rename and its record.
func (c *crashFS) OpenDir(name string) (f vfs.File, err error) {
	if snapshotParentDirPattern.MatchString(filepath.Base(name)) {
		_ = c.step(filepath.Join(name, "snapshot-0"), func() error { return nil })
	}
	return c.FS.OpenDir(name)
}

// take returns the images since the last call, without immediate repeats.
func (c *crashFS) take(t *testing.T) []image {
	c.mu.Lock()
	defer c.mu.Unlock()
	require.NoError(t, c.err)
	images := slices.CompactFunc(c.images, maps.Equal)
	c.images = nil
	return images
}

func useEngineFS(t *testing.T, files vfs.FS) {
	dragonboatFS = files
	t.Cleanup(func() { dragonboatFS = vfs.Default })
}

// A crash while a snapshot is saved, received or removed, and another while the next start cleans up, leave a directory that opens.
func TestCrashDuringASnapshot(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, testCrashDuringASnapshot)
}

func testCrashDuringASnapshot(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.change(3, func(o *Config) { o.SegmentSize = 16 << 10 }) // each image holds the segments
	dir, err := filepath.EvalSymlinks(c.options[3].Dir)
	require.NoError(t, err)
	files := &crashFS{FS: vfs.Default, dir: dir}
	useEngineFS(t, files)
	c.openAll()
	c.propose(c.leader(), "saved")
	c.snapshot(3, 0)
	c.close(3)
	c.propose(c.leader(), "received")
	c.snapshot(1, 0)
	c.snapshot(2, 0)
	c.open(3)
	want := c.converge(2)
	require.Equal(t, 2, c.running[3].restores())
	for id := range c.options {
		c.close(id)
	}

	seen := make(map[string]bool)
	for crashes := files.take(t); len(crashes) > 0; crashes = append(crashes[1:], files.take(t)...) {
		crashes[0].put(t, dir)
		left := crashes[0].paths("snapshot-0")
		info, err := datadir.Inspect(dir)
		require.NoError(t, err, left)
		state := fmt.Sprint(info.Groups[0].Snapshot, left)
		if seen[state] {
			continue
		}
		seen[state] = true
		_, err = c.tryOpen(3)
		require.NoError(t, err, state)
		if info.Groups[0].Snapshot > 0 {
			list := c.converge(1)
			require.Equal(t, want[:len(list)], list, state)
			require.Equal(t, 1, c.running[3].restores(), state)
		}
		c.close(3)
	}
	all := strings.Join(slices.Collect(maps.Keys(seen)), "\n")
	for _, stage := range []string{`\.generating/`, `\.receiving/`, `[0-9A-F]{16}/` + snapshotPendingFlag} {
		require.Regexp(t, stage, all)
	}
}
