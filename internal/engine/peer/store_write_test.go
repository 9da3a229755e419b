package peer

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/writelock"
)

func TestHungWriteDelaysOnlyOtherWrites(t *testing.T) {
	admit := func(ctx context.Context, s *Store, replica uint64) error {
		_, _, _, err := s.admit(ctx, 1, greeting(replica, byte(replica), "host:1"))
		return err
	}
	for name, c := range map[string]struct {
		write     func(*Store) error
		isVisible func(*Store) bool
	}{
		"handshake": {
			func(s *Store) error { return admit(context.Background(), s, 5) },
			func(s *Store) bool { return s.EverConnected(5) },
		},
		"address": {
			func(s *Store) error { return s.AddAddress(context.Background(), 5, "new:1", time.Now()) },
			func(s *Store) bool { return s.Address(5) != "" },
		},
		"removal": {
			func(s *Store) error { return s.Remove(5) },
			func(s *Store) bool { return s.Removed(5) },
		},
		"binding": {
			func(s *Store) error {
				_, err := s.Bind(1, map[uint64]DiskID{5: {5}})
				return err
			},
			func(s *Store) bool { return len(s.Bindings()) > 0 },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const known, impatient, patient = 2, 3, 4
				s, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
				require.NoError(t, err)
				require.NoError(t, admit(t.Context(), s, known))
				var writers sync.WaitGroup
				defer writers.Wait()
				hang, resume := context.WithCancel(t.Context())
				defer resume()
				s.BeforeWrite = func() { <-hang.Done() }
				writers.Go(func() { assert.NoError(t, c.write(s)) })
				synctest.Wait()

				require.True(t, s.mu.TryLock(), "readers would wait for the disk")
				s.mu.Unlock()
				require.False(t, c.isVisible(s), "the change is not durable yet")
				writers.Go(func() { assert.NoError(t, admit(t.Context(), s, patient)) })
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				require.NoError(t, admit(ctx, s, known))
				require.ErrorIs(t, admit(ctx, s, impatient), writelock.ErrBusy)
				require.Equal(t, time.Second, s.PendingWrite())

				resume()
				writers.Wait()
				require.Zero(t, s.PendingWrite())
				reopened, err := OpenStore(s.path)
				require.NoError(t, err)
				for _, s := range []*Store{s, reopened} {
					require.True(t, c.isVisible(s))
					require.True(t, s.EverConnected(patient))
					require.False(t, s.EverConnected(impatient))
				}
			})
		})
	}
}

// The copy's hello is checked while the original's boot is not recorded yet, as during a slow write.
func TestCopyIsCheckedAgainAfterTheOriginalIsRecorded(t *testing.T) {
	p := setup{id: Identity{Replica: 2}, dial: patiently}.start(t)
	original, copied := setup{id: born(11, 22)}.start(t), setup{id: born(11, 22, 100)}.start(t)
	h := &hello{Identity: copied.cfg.Self}
	require.NoError(t, p.checkNoDuplicateProcess(h))
	_, err := original.dial(t, 2, p)
	require.NoError(t, err)

	require.ErrorIs(t, p.admit(t.Context(), h, nil /* outbound */), errQueryAgain)
	require.ErrorContains(t, p.checkNoDuplicateProcess(h), "whose original runs too")
}
