//go:build unix

package private

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func makeDir(t *testing.T, parent, name string, mode fs.FileMode) string {
	dir := filepath.Join(parent, name)
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.Chmod(dir, mode))
	return dir
}

func makeLink(t *testing.T, parent, name, target string) string {
	link := filepath.Join(parent, name)
	require.NoError(t, os.Symlink(target, link))
	return link
}

func TestCheckPathRejectsANameThatAnotherUserHasTaken(t *testing.T) {
	shared, home := testenv.SharedDir(t), t.TempDir()
	taken, takenLink := makeDir(t, shared, "taken", 0o777), makeLink(t, shared, "link", home)
	testenv.GiveAway(t, taken)
	testenv.GiveAway(t, takenLink)
	relative, err := filepath.Rel(home, takenLink)
	require.NoError(t, err)
	t.Chdir(shared)
	for _, path := range []string{
		taken, "taken", filepath.Join(taken, "missing", "below"), makeDir(t, taken, "own", 0o700), takenLink,
		makeLink(t, home, "absolute", taken), filepath.Join(makeLink(t, home, "relative", relative), "missing"),
	} {
		require.ErrorContains(t, CheckPath(path), "belongs to another user (54321)", path)
	}
}

func TestCheckPathAcceptsWhatNoOtherUserCouldHaveTaken(t *testing.T) {
	shared := testenv.SharedDir(t)
	for _, path := range []string{shared, filepath.Join(shared, "missing"), makeDir(t, shared, "own", 0o755), makeLink(t, shared, "loop", "loop")} {
		require.NoError(t, CheckPath(path))
	}

	// A volume has the files of the pod's former user ID. It is not sticky, or else it has the same owner.
	volume := makeDir(t, t.TempDir(), "volume", fs.ModeSetgid|0o777)
	former := makeDir(t, volume, "data", 0o770)
	testenv.GiveAway(t, former)
	require.NoError(t, CheckPath(former))
	require.NoError(t, os.Chmod(volume, fs.ModeSticky|0o777))
	testenv.GiveAway(t, volume)
	require.NoError(t, CheckPath(former))
}

func isData(name string) bool { return name == "data" }

func TestDedicatedDirectoryBecomesPrivate(t *testing.T) {
	parent := t.TempDir()
	dir := makeDir(t, parent, "dir", fs.ModeSetgid|0o775)
	makeDir(t, dir, "data", 0o700)
	RestrictIfDedicated(makeLink(t, parent, "link", dir), isData)
	require.Equal(t, fs.ModeSetgid|0o700, testenv.Mode(t, dir), "new files must still get the volume's group")
}

func TestDirectoryThatOthersMayNeedKeepsItsMode(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, dir string){
		"other contents": func(t *testing.T, dir string) { makeDir(t, dir, "uploads", 0o755) },
		"sticky":         func(t *testing.T, dir string) { require.NoError(t, os.Chmod(dir, fs.ModeSticky|0o777)) },
		"another owner":  func(t *testing.T, dir string) { testenv.GiveAway(t, dir) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := makeDir(t, t.TempDir(), "dir", 0o775)
			prepare(t, dir)
			before := testenv.Mode(t, dir)
			RestrictIfDedicated(dir, isData)
			require.Equal(t, before, testenv.Mode(t, dir))
		})
	}
}

func TestRestrictFollowsNoLink(t *testing.T) {
	parent := t.TempDir()
	target := makeDir(t, parent, "target", 0o755)
	Restrict(makeLink(t, parent, "link", target))
	require.Equal(t, fs.FileMode(0o755), testenv.Mode(t, target))
}
