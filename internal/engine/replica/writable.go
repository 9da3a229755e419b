package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// probeName is that of an unfinished snapshot, so the engine removes a probe that a crash leaves.
const probeName = "snapshot-0-0.generating"

// checkWritable refuses a directory, if it exists, in which the engine could not create or remove a snapshot. It would
// find out at the next one, which may be days later, and stop the process.
func checkWritable(dir string) error {
	if _, err := engineFS.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil // the engine creates it during Open
	}
	probe := filepath.Join(dir, probeName)
	err := engineFS.MkdirAll(probe, 0o755)
	if err == nil {
		err = engineFS.Remove(probe)
	}
	if err != nil {
		return fmt.Errorf("%w: %s is not writable: %w. It needs free space, and this process's user must be allowed to write to it",
			ErrDirectory, dir, err)
	}
	return nil
}
