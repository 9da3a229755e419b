package simtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
)

// ListOf is all that List yields, or its error.
func ListOf(n *quorumlock.Node, ctx context.Context, prefix string) (all []quorumlock.LockInfo, err error) {
	for info, err := range n.List(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		all = append(all, info)
	}
	return all, nil
}

// BackupOf is a node's backup, and what is in it.
func BackupOf(t testing.TB, n *quorumlock.Node) ([]byte, locktype.BackupInfo) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	var b bytes.Buffer
	require.NoError(t, n.Admin().Backup(ctx, &b))
	info, err := backup.Inspect(bytes.NewReader(b.Bytes()))
	require.NoError(t, err)
	return b.Bytes(), info
}

// A Locker is what a caller needs: a Node, or a Session.
type Locker interface {
	Acquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
	TryAcquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
}

// Acquired returns a hold that is had at once, and gives its token.
func Acquired(t *testing.T, n *quorumlock.Node, name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
	t.Helper()
	h, err := n.Acquire(Soon(t), name, opts...)
	require.NoError(t, err)
	require.NoError(t, h.Err())
	return h
}

// Membership asks a group for its members until a majority answers.
func Membership(ctx context.Context, n *quorumlock.Node, group int) (raft.Membership, error) {
	for {
		try, cancel := context.WithTimeout(ctx, probe.Options(n).ElectionTimeout)
		m, err := probe.Engine(n, group).Membership(try)
		cancel()
		if err == nil || errors.Is(err, raft.ErrRemovedFromGroup) || probe.Err(n) != nil {
			return m, err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return m, err
		}
	}
}

// PairedIn returns the storages that the log names, as a node has applied it in all its groups.
func PairedIn(n *quorumlock.Node) map[uint64][16]byte {
	var all map[uint64][16]byte
	for group := range probe.Options(n).Groups {
		probe.View(n, group, func(state lockfsm.View) {
			own := state.DiskIDs()
			if all == nil {
				all = own
			}
			maps.DeleteFunc(all, func(id uint64, s [16]byte) bool { return own[id] != s })
		})
	}
	return all
}

// EveryCall is every kind of call that asks the cluster.
func EveryCall(n *quorumlock.Node, h *quorumlock.Hold) map[string]func(ctx context.Context) error {
	return map[string]func(ctx context.Context) error{
		"Acquire":    func(ctx context.Context) error { _, err := n.Acquire(ctx, "new"); return err },
		"TryAcquire": func(ctx context.Context) error { _, err := n.TryAcquire(ctx, "new"); return err },
		"Do": func(ctx context.Context) error {
			return n.Do(ctx, "new", func(context.Context, fencing.Token) error { panic("it was granted") })
		},
		"OpenSession": func(ctx context.Context) error { _, err := n.OpenSession(ctx); return err },
		"Describe":    func(ctx context.Context) error { _, err := n.Describe(ctx, "new"); return err },
		"List":        func(ctx context.Context) error { _, err := ListOf(n, ctx, ""); return err },
		"Validate and Release": func(ctx context.Context) error {
			if err := h.Validate(ctx); err == nil {
				return err
			}
			return h.Release(ctx)
		},
	}
}

// ForceCalls are the calls that put something right, each on a lock of its own that it
// finds as it wants it.
func ForceCalls(t *testing.T, n *quorumlock.Node, holder *quorumlock.Node) map[string]func(ctx context.Context) error {
	take := func(on Locker, name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
		h, err := on.Acquire(Soon(t), name, opts...)
		require.NoError(t, err)
		return h
	}
	s, err := holder.OpenSession(Soon(t))
	require.NoError(t, err)
	held, own := take(holder, "forced"), take(n, "mine")
	take(holder, "asked")
	take(holder, "pool", quorumlock.Limit(2))
	return map[string]func(ctx context.Context) error{
		"release": func(ctx context.Context) error {
			return n.Admin().ForceRelease(ctx, "forced", held.Token(), quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"close": func(ctx context.Context) error {
			return n.Admin().ForceClose(ctx, s.ID(), quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"yield": func(ctx context.Context) error {
			return n.Admin().RequestYield(ctx, "asked", quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"resize":    func(ctx context.Context) error { return n.Admin().Resize(ctx, "pool", 3) },
		"downgrade": func(ctx context.Context) error { return own.Downgrade(ctx) },
	}
}

// HoldNumbered takes the locks with the numbers from first up to end.
func HoldNumbered(t *testing.T, n *quorumlock.Node, prefix string, first, end int, opts ...quorumlock.AcquireOption) []*quorumlock.Hold {
	holds := make([]*quorumlock.Hold, end-first)
	var callers sync.WaitGroup
	for i := range holds {
		callers.Go(func() {
			var err error
			holds[i], err = n.Acquire(t.Context(), fmt.Sprintf("%s%06d", prefix, first+i), opts...)
			assert.NoError(t, err)
		})
	}
	callers.Wait()
	return holds
}

// An Outcome is how an acquire ended.
type Outcome struct {
	Hold *quorumlock.Hold
	Err  error
	At   time.Time
}

// InBackground makes a call in the background, and returns once it waits.
func InBackground(call func() (*quorumlock.Hold, error)) <-chan Outcome {
	c := make(chan Outcome, 1)
	go func() {
		h, err := call()
		c <- Outcome{h, err, time.Now()}
	}()
	synctest.Wait()
	return c
}
