package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// capture writes a backup to w. What changes while it does is kept in memory as it was, so w
// must not be slow.
func (n *Node) capture(ctx context.Context, w io.Writer) error {
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: n.opts.Cluster, At: n.clk.Now().UnixMilli(), Groups: len(n.groups)})
	for _, g := range n.groups {
		_, term := g.engine.Leader()
		index, save := g.fsm.mark()
		out.Group(wire.BackupGroup{Index: index, Term: term})
		switch err := save(out, ctx.Done()); {
		case errors.Is(err, raft.ErrStopped) && n.err() != nil:
			return n.err()
		case errors.Is(err, raft.ErrStopped):
			return givenUp(ctx)
		case err != nil:
			return err
		}
	}
	return out.Close()
}

func givenUp(ctx context.Context) error {
	return &ctxError{fmt.Errorf("%w: incomplete", ErrBackup), ctx.Err()}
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

func backupStopped(s *replica.Stopped, w io.Writer) error {
	if s.Groups() == 0 {
		return fmt.Errorf("%w: the log is empty", ErrDirectory)
	}
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: s.Cluster(), At: time.Now().UnixMilli(), Groups: s.Groups()})
	for i := range s.Groups() {
		m := newLockFSM(wire.Version)
		m.onEffects, m.restored = func([]lockfsm.Effect) {}, func() {}
		index, term, err := s.Replay(i, m)
		if err != nil {
			return err
		}
		if err := m.halted(); err != nil {
			return err
		}
		out.Group(wire.BackupGroup{Index: index, Term: term})
		if err := m.Snapshot()(out, nil); err != nil {
			return err
		}
	}
	return out.Close()
}
