package remote

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// A client is resumed over real connections: after a crash, after a clean hand-over, and while its former process lives.
//
// Tests of identity files are not parallel: the child process of another test would share the lock on the file until its exec.
func TestIdentityFile(t *testing.T) {
	c := newCluster(t)
	o := Options{SessionTTL: 5 * time.Second, IdentityFile: filepath.Join(t.TempDir(), "client.id")}
	for _, address := range c.web {
		o.Replicas = append(o.Replicas, "http://"+address)
	}
	connect := func(o Options) *quorumlock.Node {
		n, err := Connect(c.soon(), o)
		require.NoError(t, err)
		return n
	}
	a := connect(o)
	h, err := a.Acquire(c.soon(), "job")
	require.NoError(t, err)
	require.NoError(t, a.Close())

	b := connect(o)
	require.Len(t, b.Resumed(), 1)
	taken := b.Resumed()[0]
	require.Equal(t, "job", taken.Name())
	require.Greater(t, taken.Token(), h.Token())
	require.NoError(t, taken.Validate(c.soon()))
	require.NoError(t, b.Detach(c.soon()))

	elsewhere := o
	elsewhere.IdentityFile = ""
	elsewhere.Identity, err = os.ReadFile(o.IdentityFile)
	require.NoError(t, err)
	d := connect(elsewhere)
	require.Len(t, d.Resumed(), 1)
	e := connect(o)
	require.ErrorIs(t, d.Resumed()[0].Err(), quorumlock.ErrTakenOver)
	require.NoError(t, e.Resumed()[0].Release(c.soon()))
	require.NoError(t, e.Shutdown(c.soon()))
	require.NoError(t, d.Close())
}

// Only one process at a time has the file, which nobody else may read.
func TestIdentityFileOfAnotherProcess(t *testing.T) {
	const ofParent = "QUORUMLOCK_TEST_IDENTITY"
	if path := os.Getenv(ofParent); path != "" {
		_, err := (&Options{IdentityFile: path}).loadIdentity()
		require.ErrorContains(t, err, "another process")
		return
	}
	o := Options{IdentityFile: filepath.Join(t.TempDir(), "id")}
	id, err := o.loadIdentity()
	require.NoError(t, err)
	child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), ofParent+"="+o.IdentityFile)
	said, err := child.CombinedOutput()
	require.NoError(t, err, string(said))
	require.Contains(t, string(said), "--- PASS: "+t.Name(), "a pattern that matches nothing exits with 0 too")
	id.Release()

	again, err := o.loadIdentity()
	require.NoError(t, err)
	defer again.Release()
	require.Equal(t, id.Secret, again.Secret)
	file, err := os.Stat(o.IdentityFile)
	require.NoError(t, err)
	require.EqualValues(t, 0o600, file.Mode())
}

func TestIdentityOptions(t *testing.T) {
	o := Options{Replicas: []string{"http://127.0.0.1:1"}, Identity: []byte("short")}
	_, err := Connect(t.Context(), o)
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	o.IdentityFile = filepath.Join(t.TempDir(), "id")
	_, err = Connect(t.Context(), o)
	require.ErrorIs(t, err, quorumlock.ErrOptions)
	o.Identity = nil
	require.NoError(t, os.WriteFile(o.IdentityFile, nil, 0o600))
	_, err = Connect(t.Context(), o)
	require.ErrorIs(t, err, quorumlock.ErrOptions)
}
