package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Write writes a backup to w, by way of an unnamed file in dir, so that a slow w delays nothing.
func Write(ctx context.Context, ls *local.Replica, dir string, w io.Writer) error {
	if err := ls.ReadBarrier(ctx); err != nil {
		return err
	}
	spool, err := os.CreateTemp(dir, peer.TempPrefix+"*")
	if err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	defer func() {
		_ = spool.Close()
		_ = os.Remove(spool.Name()) // where a file that is open keeps its name
	}()
	_ = os.Remove(spool.Name())
	if err := Capture(ctx, ls, spool); err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	_, err = io.Copy(untilDone{ctx, w}, spool)
	return err
}

// Capture writes a backup to w. What changes while it does is kept in memory as it was, so w
// must not be slow.
func Capture(ctx context.Context, ls *local.Replica, w io.Writer) error {
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: ls.Cluster, At: ls.Clock.Now().UnixMilli(), Groups: len(ls.Groups)})
	for _, g := range ls.Groups {
		_, term := g.RaftLog().Leader()
		index, save := g.Machine.Mark()
		out.Group(wire.BackupGroup{Index: index, Term: term})
		switch err := save(out, ctx.Done()); {
		case errors.Is(err, raft.ErrStopped) && ls.Err() != nil:
			return ls.Err()
		case errors.Is(err, raft.ErrStopped):
			return givenUp(ctx)
		case err != nil:
			return err
		}
	}
	return out.Close()
}

func givenUp(ctx context.Context) error {
	return errs.WithContext(fmt.Errorf("%w: incomplete", errs.ErrBackup), ctx.Err())
}

// untilDone writes to w until ctx ends.
type untilDone struct {
	ctx context.Context
	w   io.Writer
}

func (u untilDone) Write(p []byte) (int, error) {
	if u.ctx.Err() != nil {
		return 0, givenUp(u.ctx)
	}
	return u.w.Write(p)
}

// WriteStopped writes a backup from the directory of a stopped replica.
func WriteStopped(s *replica.Stopped, w io.Writer) error {
	if s.Groups() == 0 {
		return fmt.Errorf("%w: the log is empty", errs.ErrDirectory)
	}
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: s.Cluster(), At: time.Now().UnixMilli(), Groups: s.Groups()})
	for i := range s.Groups() {
		m := machine.New(wire.Version)
		index, term, err := s.Replay(i, m)
		if err != nil {
			return err
		}
		if err := m.Halted(); err != nil {
			return err
		}
		out.Group(wire.BackupGroup{Index: index, Term: term})
		if err := m.Snapshot()(out, nil); err != nil {
			return err
		}
	}
	return out.Close()
}
