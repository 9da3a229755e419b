//go:build unix

package node_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// withEachDeployment calls test with a node that has not started, and whose Dir does not exist.
func withEachDeployment(t *testing.T, test func(t *testing.T, n *testcluster.Node)) {
	testenv.ClearUmask(t)
	for name, deployment := range map[string]testcluster.Deployment{
		"Members": testcluster.Members(1), "Peers": testcluster.Peers(1), "Discover": testcluster.Discover(1),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, deployment)
				d.Nodes[0].Options.Dir = filepath.Join(d.NewDir(), "app", "locks")
				test(t, d.Nodes[0])
			})
		})
	}
}

func newInstanceWithoutDir(t *testing.T) *testcluster.Node {
	n := testcluster.New(t, testcluster.Discover(1)).Nodes[0]
	n.Options.Dir = ""
	return n
}

// requirePrivateData checks the entries of a data directory, and those of its hosted replica.
func requirePrivateData(t *testing.T, dir string) {
	t.Helper()
	testenv.RequirePrivateEntries(t, dir)
	if _, err := os.Stat(filepath.Join(dir, "engine")); err != nil {
		testenv.RequirePrivateEntries(t, filepath.Join(dir, "hosted-replica"))
	}
}

func TestNewDirIsPrivate(t *testing.T) {
	withEachDeployment(t, func(t *testing.T, n *testcluster.Node) {
		n.Start().RequireLocks(time.Minute)
		require.Equal(t, fs.FileMode(0o700), testenv.Mode(t, n.Options.Dir))
		require.Equal(t, fs.FileMode(0o755), testenv.Mode(t, filepath.Dir(n.Options.Dir)))
		requirePrivateData(t, n.Options.Dir)
	})
}

func TestExistingDirBecomesPrivate(t *testing.T) {
	withEachDeployment(t, func(t *testing.T, n *testcluster.Node) {
		n.Start().RequireLocks(time.Minute)
		n.Stop()
		require.NoError(t, filepath.WalkDir(n.Options.Dir, func(path string, entry fs.DirEntry, _ error) error {
			switch {
			case entry.IsDir():
				return os.Chmod(path, 0o755)
			case entry.Name() == "LOCK", filepath.Ext(path) == ".json":
				return os.Chmod(path, 0o644)
			}
			return nil
		}))
		n.Start().RequireLocks(2 * time.Minute)
		require.Equal(t, fs.FileMode(0o700), testenv.Mode(t, n.Options.Dir))
		requirePrivateData(t, n.Options.Dir)
	})
}

func TestDirThatOthersNeedHasPrivateEntries(t *testing.T) {
	t.Run("a volume of another user", func(t *testing.T) {
		withEachDeployment(t, func(t *testing.T, n *testcluster.Node) {
			const mode = fs.ModeSetgid | 0o775
			require.NoError(t, os.MkdirAll(n.Options.Dir, 0o755))
			testenv.GiveAway(t, n.Options.Dir)
			require.NoError(t, os.Chmod(n.Options.Dir, mode))
			n.Start().RequireLocks(time.Minute)
			require.Equal(t, mode, testenv.Mode(t, n.Options.Dir))
			requirePrivateData(t, n.Options.Dir)
		})
	})
	t.Run("other contents", func(t *testing.T) {
		withEachDeployment(t, func(t *testing.T, n *testcluster.Node) {
			n.Start().RequireLocks(time.Minute)
			n.Stop()
			page := filepath.Join(n.Options.Dir, "index.html")
			require.NoError(t, os.WriteFile(page, nil, 0o644))
			require.NoError(t, os.Chmod(n.Options.Dir, 0o755))
			n.Start().RequireLocks(2 * time.Minute)
			require.Equal(t, fs.FileMode(0o755), testenv.Mode(t, n.Options.Dir))
			require.Equal(t, fs.FileMode(0o644), testenv.Mode(t, page))
			require.NoError(t, os.Remove(page))
			requirePrivateData(t, n.Options.Dir)
		})
	})
}

// takenDir returns a directory that another user has created in a directory like /tmp.
func takenDir(t *testing.T) string {
	dir := filepath.Join(testenv.SharedDir(t), "app")
	require.NoError(t, os.Mkdir(dir, 0o777))
	testenv.GiveAway(t, dir)
	return dir
}

func requireRefusal(t *testing.T, err error, taken string) {
	t.Helper()
	require.ErrorIs(t, err, quorumlock.ErrDirectory)
	require.ErrorContains(t, err, taken+" belongs to another user")
	entries, err := os.ReadDir(taken)
	require.NoError(t, err)
	require.Empty(t, entries)
}

func TestPathThatAnotherUserHasTakenIsRefused(t *testing.T) {
	withEachDeployment(t, func(t *testing.T, n *testcluster.Node) {
		taken := takenDir(t)
		for _, n.Options.Dir = range []string{taken, filepath.Join(taken, "locks")} {
			requireRefusal(t, n.Open(), taken)
		}
	})
	taken := takenDir(t)
	synctest.Test(t, func(t *testing.T) {
		n := newInstanceWithoutDir(t) // first, since the harness has a temporary directory too
		t.Setenv("TMPDIR", taken)
		requireRefusal(t, n.Open(), taken)
	})
	t.Setenv("TMPDIR", taken)
	_, err := quorumlock.Open(quorumlock.Dev())
	requireRefusal(t, err, taken)
}

func TestTemporaryDirectoriesArePrivate(t *testing.T) {
	testenv.ClearUmask(t)
	useSharedTemp := func(t *testing.T) string {
		shared := testenv.SharedDir(t)
		t.Setenv("TMPDIR", shared)
		return shared
	}
	t.Run("Dev", func(t *testing.T) {
		shared := useSharedTemp(t)
		opts := quorumlock.Dev()
		n, err := quorumlock.Open(opts)
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
		testenv.RequirePrivateEntries(t, shared)
		requirePrivateData(t, opts.Dir)
	})
	t.Run("Discover", func(t *testing.T) {
		shared := useSharedTemp(t)
		synctest.Test(t, func(t *testing.T) {
			newInstanceWithoutDir(t).Start().RequireLocks(time.Minute)
			dirs, err := filepath.Glob(filepath.Join(shared, "quorumlock-instance-*"))
			require.NoError(t, err)
			require.Len(t, dirs, 1)
			require.Equal(t, fs.FileMode(0o700), testenv.Mode(t, dirs[0]))
			requirePrivateData(t, dirs[0])
		})
	})
	t.Run("locktest", func(t *testing.T) {
		shared := useSharedTemp(t)
		synctest.Test(t, func(t *testing.T) {
			locktest.New(t, locktest.Config{Instances: 1})
			testenv.RequirePrivateEntries(t, shared)
		})
	})
}
