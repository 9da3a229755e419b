package remote

import (
	"bytes"
	"encoding/binary"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

const someIdentity = "RK5TF3QWXN6BLH7D2MJVEYUOAC"

func TestIdentityWithALineEnd(t *testing.T) {
	server := httptest.NewServer(NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{}))
	defer server.Close()
	o := Options{Replicas: []string{server.URL}, IdentityFile: filepath.Join(t.TempDir(), "id"), SessionTTL: testcluster.SessionTTL}
	leave := func(n *quorumlock.Node, name string) {
		_, err := n.Acquire(patiently(t), name)
		require.NoError(t, err)
		require.NoError(t, n.Detach(patiently(t)))
	}
	resume := func(content, name string) {
		require.NoError(t, os.WriteFile(o.IdentityFile, []byte(content), 0o600))
		n, err := Connect(patiently(t), o)
		require.NoError(t, err)
		require.Len(t, n.Resumed(), 1, "%q", content)
		require.Equal(t, name, n.Resumed()[0].Name())
		_, err = o.loadIdentity()
		require.ErrorContains(t, err, "another process", "the file stays locked")
		require.NoError(t, n.Detach(patiently(t)))
	}

	require.NoError(t, os.WriteFile(o.IdentityFile, []byte(someIdentity), 0o600))
	n, err := Connect(patiently(t), o)
	require.NoError(t, err)
	leave(n, "job")
	for _, content := range []string{someIdentity + "\n", someIdentity + "\r\n", "\uFEFF" + someIdentity + " \r\n\r\n", someIdentity} {
		resume(content, "job")
	}
}

// Workers that append their number to one secret must not take each other over.
func TestNumberedIdentitiesStayApart(t *testing.T) {
	secretOf := func(identity []byte) string {
		id, err := (&Options{Identity: identity}).loadIdentity()
		require.NoError(t, err)
		return string(id.Secret)
	}
	workers := map[string]int{}
	for i := range 1 << 14 {
		secret := secretOf(binary.BigEndian.AppendUint16([]byte(someIdentity), uint16(i)))
		other, taken := workers[secret]
		require.False(t, taken, "workers %d and %d", other, i)
		workers[secret] = i
	}
	for _, end := range []string{"\n", "\r\n"} {
		require.Equal(t, secretOf([]byte(someIdentity)), secretOf([]byte(someIdentity+end)))
	}
}

// A cluster file that an editor has saved still keeps the client from another cluster.
func TestClusterFileAsSaved(t *testing.T) {
	server := httptest.NewServer(NewHandler(testcluster.Single(t, quorumlock.Options{}), HandlerOptions{}))
	defer server.Close()
	o := Options{Replicas: []string{server.URL}, IdentityFile: filepath.Join(t.TempDir(), "id")}
	connect := func() []byte {
		n, err := Connect(patiently(t), o)
		require.NoError(t, err)
		require.NoError(t, n.Shutdown(patiently(t)))
		stored, err := os.ReadFile(o.IdentityFile + ".cluster")
		require.NoError(t, err)
		return stored
	}
	saved := slices.Concat([]byte("\uFEFF"), connect(), []byte("\r\n"))
	require.NoError(t, os.WriteFile(o.IdentityFile+".cluster", saved, 0o600))
	require.Equal(t, saved, connect(), "a file that was not understood is written anew")
}

// Whatever an identity file has, a line end makes no difference.
func FuzzIdentityFile(f *testing.F) {
	for _, seed := range []string{"", "short\n", someIdentity, someIdentity + "\r\n", "\uFEFF" + someIdentity, "fifteen letters\n", "\xff\xfe0123456789abcdef",
		"\xff\xfe0\x001\x002\x003\x004\x005\x006\x007\x008\x009\x00a\x00b\x00c\x00d\x00e\x00f\x00\r\x00\n\x00", "\x00\x01\x02\xff random bytes\n",
		string(bytes.Repeat([]byte("\n"), 20))} {
		f.Add([]byte(seed))
	}
	path := filepath.Join(f.TempDir(), "id")
	f.Fuzz(func(t *testing.T, content []byte) {
		read := func(content []byte) (*link.Identity, error) {
			require.NoError(t, os.WriteFile(path, content, 0o600))
			id, err := (&Options{IdentityFile: path}).loadIdentity()
			if err == nil {
				id.Release()
			}
			return id, err
		}
		id, err := read(content)
		if len(content) < minIdentityLen {
			require.ErrorIs(t, err, quorumlock.ErrOptions)
			return
		}
		require.NoError(t, err)
		require.GreaterOrEqual(t, len(trimFileSecret(content)), minIdentityLen)
		for _, end := range []string{"\n", "\r\n"} {
			again, err := read(append(slices.Clip(content), end...))
			require.NoError(t, err)
			require.Equal(t, id.Secret, again.Secret)
		}
	})
}
