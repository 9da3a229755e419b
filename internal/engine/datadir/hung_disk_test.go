package datadir

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/writelock"
)

func TestHandshakeWaitsForAHungWriteOnlyToPublishTheBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, err := OpenUnused(Config{Dir: t.TempDir()})
		require.NoError(t, err)
		defer d.Release()
		publishDuringAWrite := func() (err error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.NoError(t, d.update(func(*manifestFile) {
				require.True(t, d.mu.TryLock(), "readers would wait for the disk")
				d.mu.Unlock()
				err = d.MarkBootPublished(ctx)
			}))
			return err
		}
		require.ErrorIs(t, publishDuringAWrite(), writelock.ErrBusy)
		require.NoError(t, d.MarkBootPublished(t.Context()))
		require.NoError(t, publishDuringAWrite())
	})
}

func TestOpeningADirectoryDoesNotBlockOtherNodes(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	d, err := acquireDirectory(cfg, func(*Dir, Config) error { // stands for a disk that hangs during Open
		other, err := OpenUnused(Config{Dir: t.TempDir()})
		require.NoError(t, err)
		other.Release()
		_, err = OpenUnused(cfg)
		require.ErrorContains(t, err, "in use by this process")
		return nil
	})
	require.NoError(t, err)
	d.Release()
}
