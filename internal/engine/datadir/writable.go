package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// probeName looks like an unfinished snapshot, so that dragonboat removes a probe directory left behind by a crash.
const probeName = "snapshot-0-0.generating"

// checkWritable returns an error if dir exists but dragonboat could not create or remove a snapshot in it. Dragonboat
// would notice only at the next snapshot, possibly days later, and stop the process.
func checkWritable(files vfs.FS, dir string) error {
	if _, err := files.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil // dragonboat creates it during Open
	}
	probe := filepath.Join(dir, probeName)
	err := files.MkdirAll(probe, 0o755)
	if err == nil {
		err = files.Remove(probe)
	}
	if err != nil {
		return fmt.Errorf("%w: %s is not writable: %w. It needs free space, and this process's user must be allowed to write to it",
			errs.ErrDirectory, dir, err)
	}
	return nil
}
