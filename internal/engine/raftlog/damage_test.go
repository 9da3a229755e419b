package raftlog

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The segments of these tests grow in several steps, like those of the default size.
const steppedSize, steppedGrowth = 768, 256

// An image is the files of a log by name.
type image map[string][]byte

func imageOf(t *testing.T, fs vfs.FS) image {
	t.Helper()
	list, err := fs.List("/d/log")
	require.NoError(t, err)
	files := make(image)
	for _, name := range list {
		files[name] = getFile(t, fs, name)
	}
	return files
}

func (files image) disk(t *testing.T) vfs.FS {
	t.Helper()
	fs := vfs.NewMem()
	require.NoError(t, fs.MkdirAll("/d/log", 0o755))
	for name, b := range files {
		putFile(t, fs, name, b)
	}
	return fs
}

func (files image) with(name string, b []byte) image {
	c := maps.Clone(files)
	c[name] = b
	return c
}

// without returns the files whose names do not contain part.
func (files image) without(part string) image {
	c := maps.Clone(files)
	maps.DeleteFunc(c, func(name string, _ []byte) bool { return strings.Contains(name, part) })
	return c
}

// unmarked is the log as the releases without marks leave it.
func (files image) unmarked() image { return files.without("reached") }

func (files image) segments() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(name string) bool { return parseSegmentNumber(name) == 0 })
}

func openStepped(fs vfs.FS, readOnly bool) (*Store, error) {
	s := newStore(fs, "/d/log", Factory{SegmentSize: steppedSize}, readOnly)
	s.growthStep = steppedGrowth
	return s.openAndCloseOnError()
}

// A history is a log after each of its writes, and what it held then.
type history struct {
	images []image
	models []model
	closed image
}

// record writes entries 1 to last into a log, and compacts it up to compacted two entries later.
func record(t *testing.T, last, compacted uint64) (h history) {
	t.Helper()
	fs := newFS(t)
	s, err := openStepped(fs, false)
	require.NoError(t, err)
	m := make(model)
	for i := uint64(1); i <= last; i++ {
		u := update(1, state(i, 1, i), entry(i, i, 60))
		save(t, s, u)
		seg := m.group(1)
		seg.save(u)
		if compacted > 0 && i == compacted+2 {
			require.NoError(t, s.SaveSnapshots([]raftpb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: snapshotAt(compacted, 1)}}))
			require.NoError(t, s.RemoveEntriesTo(1, 1, compacted))
			seg.snapshot, seg.log = compacted, seg.log[compacted:]
		}
		h.images, h.models = append(h.images, imageOf(t, fs)), append(h.models, m.clone())
	}
	require.NoError(t, s.Close())
	h.closed = imageOf(t, fs)
	return h
}

// refused opens the files, to read and to write. They must give all of want, or an error that
// names the file and leaves everything as it was.
func (files image) refused(t *testing.T, want model, name, what string) bool {
	t.Helper()
	fs := files.disk(t)
	var faults [2]error
	for i, readOnly := range []bool{true, false} {
		s, err := openStepped(fs, readOnly)
		if faults[i] = err; err == nil {
			require.NoError(t, want.differs(s, true), "%s %s", name, what)
			require.NoError(t, s.closeFiles())
		}
	}
	require.Equal(t, faults[0], faults[1], "%s %s: a look and a start disagree", name, what)
	if faults[0] == nil {
		return false
	}
	for _, part := range []string{"raftlog: /d/log", name} {
		require.ErrorContains(t, faults[0], part, what)
	}
	require.True(t, maps.EqualFunc(files, imageOf(t, fs), bytes.Equal), "%s %s: the refusal changed the files", name, what)
	return true
}

// lengths returns those below size at which a cut meets another part of a frame: each multiple of
// the alignment and a length within each word.
func lengths(size int) (all []int) {
	for n := 0; n < size; n += frameAlign {
		all = append(all, n, n+1+n/frameAlign%(frameAlign-1))
	}
	return all
}

func TestEachFileDamaged(t *testing.T) {
	testenv.SkipSlow(t)
	h := record(t, 38, 18)
	want, crashed := h.models[len(h.models)-1], h.images[len(h.images)-1]
	require.GreaterOrEqual(t, len(h.closed.segments()), 3, "an oldest, a middle and a newest one")
	require.Less(t, len(h.closed.without(spareName)), len(h.closed), "a spare file")
	for stop, files := range map[string]image{"after a clean stop": h.closed, "after a crash": crashed} {
		// A start removes these two, unless it refuses.
		files = files.with(tempName, []byte("half a segment")).with(segmentFileName(1), h.images[0][segmentFileName(1)])
		require.False(t, files.refused(t, want, "", stop))
		require.True(t, files.without(".log").refused(t, want, ".log", "all missing "+stop))
		for name, whole := range files {
			needed := parseSegmentNumber(name) > 1
			require.Equal(t, needed, files.without(name).refused(t, want, name, "missing "+stop), name)
			require.Equal(t, needed, files.with(name, nil).refused(t, want, name, "empty "+stop), name)
			for _, n := range lengths(len(whole)) {
				if needed || n%64 == 0 {
					files.with(name, whole[:n]).refused(t, want, name, fmt.Sprintf("cut to %d %s", n, stop))
				}
			}
		}
	}
}

func TestEachFileOlderThanTheRest(t *testing.T) {
	h := record(t, 38, 18)
	want, refusals := h.models[len(h.models)-1], 0
	for i, before := range h.images {
		for name, b := range before {
			if h.closed.with(name, b).refused(t, want, name, fmt.Sprint("of write ", i)) {
				refusals++
			}
		}
	}
	require.Greater(t, refusals, 10)

	// A copy that sets the size first has zeroes where it was interrupted.
	name := slices.Max(h.closed.segments())
	whole := h.closed[name]
	for _, n := range lengths(len(whole)) {
		zeroed := append(bytes.Clone(whole[:n]), make([]byte, len(whole)-n)...)
		h.closed.with(name, zeroed).refused(t, want, name, fmt.Sprint("zeroed from ", n))
	}
}

// Without a mark, the size of the newest segment still shows most cuts.
func TestUnmarkedLogDamaged(t *testing.T) {
	for _, compacted := range []uint64{0, 18} {
		h := record(t, 38, compacted)
		files, want := h.closed.unmarked(), h.models[len(h.models)-1]
		require.False(t, files.refused(t, want, "", "whole"))
		name := slices.Max(files.segments())
		at := frames(t, files[name])
		require.Greater(t, at[len(at)-1], steppedGrowth, "the segment has grown")
		for _, n := range lengths(len(files[name])) {
			// A crash may have cut the file if the last whole record begins before the last step.
			whole, _ := slices.BinarySearch(at, n+1)
			if n < steppedGrowth || compacted == 0 && at[max(whole-2, 0)] > n/steppedGrowth*steppedGrowth {
				files.with(name, files[name][:n]).refused(t, want, name, fmt.Sprint("cut to ", n))
			}
		}
		if compacted > 0 {
			require.True(t, files.without(".log").refused(t, want, ".log", "all missing, beside a spare file"))
		}
	}
}

// The power goes off while a write makes a file longer, and leaves it at any size in between.
func TestTornGrowthIsNotRefused(t *testing.T) {
	h := record(t, 38, 18)
	grown := 0
	for i, before := range h.images[:len(h.images)-1] {
		name := slices.Max(before.segments())
		after := h.images[i+1][name]
		if len(after) <= len(before[name]) || h.models[i][1].snapshot != h.models[i+1][1].snapshot {
			continue
		}
		grown++
		end := slices.Max(frames(t, after))
		for _, n := range append(lengths(len(after)), len(after)) {
			want := h.models[i]
			if n >= end {
				want = h.models[i+1]
			}
			if torn := before.with(name, after[:n]); n >= len(before[name]) {
				what := fmt.Sprintf("torn at %d in write %d", n, i+1)
				require.False(t, torn.refused(t, want, name, what), what)
				require.False(t, torn.unmarked().refused(t, want, name, what), what)
			}
		}
	}
	require.Greater(t, grown, 3)
}

// An earlier release reuses a file at the size that a torn write left, and may fill it to the last byte.
func TestReusedFileOfOddSizeIsNotRefused(t *testing.T) {
	h := record(t, 38, 18)
	name := slices.Max(h.closed.segments())
	end := slices.Max(frames(t, h.closed[name]))
	require.NotZero(t, end%steppedGrowth)
	require.False(t, h.closed.unmarked().with(name, h.closed[name][:end]).refused(t, h.models[len(h.models)-1], name, "full"))
}

// The checkpoint fills a spare file that was cut, and the power goes off before the mark moves.
func TestShortSpareFileIsNotRefused(t *testing.T) {
	h := record(t, 3, 0)
	for size := segmentHeaderLen; size < steppedGrowth; size += frameAlign {
		fs := h.closed.with("spare0000000009", make([]byte, size)).disk(t)
		s, err := openStepped(fs, false)
		require.NoError(t, err)
		require.NoError(t, s.closeFiles())
		require.False(t, imageOf(t, fs).unmarked().refused(t, h.models[2], "", fmt.Sprint("a spare file of ", size)))
	}
}

// After a rollback, an earlier release writes on and leaves the mark where it was.
func TestStaleMarkIsNotRefused(t *testing.T) {
	h := record(t, 38, 18)
	for _, before := range h.images {
		files := h.closed.unmarked()
		for name := range before {
			if _, ok := parseWatermark(name); ok {
				files[name] = nil
			}
		}
		require.Len(t, files, len(h.closed))
		require.False(t, files.refused(t, h.models[len(h.models)-1], "", "a stale mark"))
	}
}

func TestMarkRemovedWhileTheLogIsOpen(t *testing.T) {
	fs := newFS(t)
	s := open(t, fs, small)
	require.NoError(t, fs.Remove(s.path(s.watermark.name())))
	save(t, s, update(1, state(1, 1, 1), entry(1, 1, 50)))
	require.NoError(t, s.Close())
	require.Equal(t, []string{segmentFileName(1), "reached-0000000001-2-4096"}, names(t, s), "the name is part of the durable format")
}
