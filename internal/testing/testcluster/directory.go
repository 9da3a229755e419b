package testcluster

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/stretchr/testify/require"
)

// NewDir returns an empty directory beside those of the nodes.
func (c *Cluster) NewDir() string {
	c.T.Helper()
	dir, err := os.MkdirTemp(c.dir, "disk-")
	require.NoError(c.T, err)
	return dir
}

// Files returns the contents of the node's directory by path, but for its lock file.
func (n *Node) Files() map[string]string {
	t := n.Cluster.T
	t.Helper()
	files := make(map[string]string)
	require.NoError(t, filepath.WalkDir(n.Options.Dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == "LOCK" {
			return err
		}
		b, err := os.ReadFile(path)
		files[path] = string(b)
		return err
	}))
	return files
}

// SeenEpoch returns the latest start of a replica that the node has recorded on its disk.
func (n *Node) SeenEpoch(replica uint64) uint64 {
	t := n.Cluster.T
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(n.Options.Dir, "peers.json"))
	require.NoError(t, err)
	var book struct {
		Peers []struct{ Replica, Epoch uint64 }
	}
	require.NoError(t, json.Unmarshal(raw, &book))
	for _, p := range book.Peers {
		if p.Replica == replica {
			return p.Epoch
		}
	}
	return 0
}
