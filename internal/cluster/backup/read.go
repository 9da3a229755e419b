package backup

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// Inspect reads a backup to its end, and describes it.
func Inspect(r io.Reader) (locktype.BackupInfo, error) {
	return readBackup(r, func(wire.Head) {}, func(*queue.Queue) {})
}

// readBackup shows each group's head, and then its lines. What it shows is to be
// believed only once it has returned no error.
func readBackup(r io.Reader, head func(wire.Head), line func(*queue.Queue)) (locktype.BackupInfo, error) {
	src, h, err := wire.ReadBackup(r)
	if err != nil {
		return locktype.BackupInfo{}, badBackup(err)
	}
	info := locktype.BackupInfo{Cluster: h.Cluster, At: time.UnixMilli(h.At)}
	for range h.Groups {
		at, err := src.Group()
		if err != nil {
			return locktype.BackupInfo{}, badBackup(err)
		}
		lines, h, err := wire.ReadSnapshot(src)
		if err != nil {
			return locktype.BackupInfo{}, badBackup(err)
		}
		g := locktype.BackupGroup{Index: at.Index, Term: at.Term, Token: h.Token, Locks: h.Queues, Jobs: len(h.Jobs)}
		for p := range h.Registry.Processes() {
			g.Sessions += p.Len()
		}
		info.Level, info.Groups = max(info.Level, int(h.Level)), append(info.Groups, g)
		head(h)
		for {
			l, err := lines.Queue()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return locktype.BackupInfo{}, badBackup(err)
			}
			line(l)
		}
	}
	if info.Sum, err = src.Close(); err != nil {
		return locktype.BackupInfo{}, badBackup(err)
	}
	return info, nil
}

// badBackup tells a backup that is at fault from one that could not be read.
func badBackup(err error) error {
	switch {
	case errors.Is(err, wire.ErrVersion):
		return fmt.Errorf("%w: backup: %w", errs.ErrFormat, err)
	case errors.Is(err, wire.ErrMalformed):
		return fmt.Errorf("%w: %w", errs.ErrBackup, err)
	}
	return fmt.Errorf("quorumlock: backup cannot be read: %w", err)
}
