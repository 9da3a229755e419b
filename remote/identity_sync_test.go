package remote

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIdentityFileNamesAreSynced(t *testing.T) {
	var durable []string
	original := syncDir
	syncDir = func(dir string) (err error) {
		durable, err = filepath.Glob(filepath.Join(dir, "*"))
		return errors.Join(err, original(dir))
	}
	t.Cleanup(func() { syncDir = original })
	o := Options{IdentityFile: filepath.Join(t.TempDir(), "id")}
	id, err := o.loadIdentity()
	require.NoError(t, err)
	defer id.Release()
	require.Contains(t, durable, o.IdentityFile)
	require.NoError(t, id.Remember([]byte("{}")))
	require.Contains(t, durable, o.IdentityFile+".cluster")

	syncDir = func(string) error { return os.ErrInvalid }
	_, err = (&Options{IdentityFile: o.IdentityFile + "2"}).loadIdentity()
	require.ErrorIs(t, err, os.ErrInvalid)
}
