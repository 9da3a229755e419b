package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Write writes an up-to-date backup to w. It spools the backup to an unlinked temporary file in dir, so that a slow w
// does not hold up the replica.
func Write(ctx context.Context, lr *local.Replica, dir string, w io.Writer) error {
	if err := lr.ReadBarrier(ctx); err != nil {
		return err
	}
	spool, err := os.CreateTemp(dir, peer.TempPrefix+"*")
	if err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	defer func() {
		_ = spool.Close()
		_ = os.Remove(spool.Name()) // for systems that cannot unlink an open file
	}()
	_ = os.Remove(spool.Name())
	if err := Capture(ctx, lr, spool); err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	_, err = io.Copy(contextWriter{ctx, w}, spool)
	return err
}

// Capture writes a backup of the local state directly to w. w must not be slow: until a group's snapshot is written,
// the replica keeps the old version of all state that changes.
func Capture(ctx context.Context, lr *local.Replica, w io.Writer) error {
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: lr.Cluster, At: lr.Clock.Now().UnixMilli(), Groups: len(lr.Groups)})
	for _, g := range lr.Groups {
		_, term := lr.Leader(g.Index)
		index, save := g.Machine.Capture()
		out.Group(wire.BackupGroup{Index: index, Term: term})
		switch err := save(out, ctx.Done()); {
		case errors.Is(err, raft.ErrSnapshotCanceled) && lr.Err() != nil:
			return lr.Err()
		case errors.Is(err, raft.ErrSnapshotCanceled):
			return canceledError(ctx)
		case err != nil:
			return err
		}
	}
	return out.Close()
}

func canceledError(ctx context.Context) error {
	return errs.WithContext(fmt.Errorf("%w: incomplete", errs.ErrBackup), ctx.Err())
}

// A contextWriter writes to w, and fails once ctx is done.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (cw contextWriter) Write(p []byte) (int, error) {
	if cw.ctx.Err() != nil {
		return 0, canceledError(cw.ctx)
	}
	return cw.w.Write(p)
}

// WriteDirectory writes a backup from the directory of a stopped replica, for a cluster that has lost its quorum.
//
// The backup contains everything on the replica's disk. It lacks committed entries that only the lost replicas had, and
// includes entries that this replica received but did not know to be committed. So a tick whose claim is missing can be
// claimed again, and a tick that never ran may count as claimed.
//
// It returns an error matching ErrDirectory if dir is not a replica's directory, is in use or is corrupt; ErrFormat if
// a newer version wrote it; or the error of w.
func WriteDirectory(dir string, w io.Writer) error {
	s, err := datadir.OpenStopped(dir)
	if err != nil {
		return err
	}
	return errors.Join(WriteStopped(s, w), s.Close())
}

// WriteStopped is WriteDirectory for a directory that is open already.
func WriteStopped(s *datadir.Stopped, w io.Writer) error {
	if s.Groups() == 0 {
		return fmt.Errorf("%w: the log is empty", errs.ErrDirectory)
	}
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: s.Cluster(), At: time.Now().UnixMilli(), Groups: s.Groups()})
	for i := range s.Groups() {
		m := machine.New(wire.Version)
		index, term, err := s.Replay(i, m, replica.PayloadOf)
		if err != nil {
			return err
		}
		if err := m.Halted(); err != nil { // the replay stopped at an entry that this build cannot apply
			return err
		}
		out.Group(wire.BackupGroup{Index: index, Term: term})
		_, save := m.Capture()
		if err := save(out, nil /* stop channel */); err != nil {
			return err
		}
	}
	return out.Close()
}
