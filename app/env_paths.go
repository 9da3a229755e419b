package app

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// unexpandedPath matches a path that needed a shell: it has a leftover quote at either end, or starts with ~user, $VAR
// or %VAR%. Callers have already removed a matching pair of enclosing quotes.
var unexpandedPath = regexp.MustCompile(`^["'“‘~$%]|["”]$`)

// expandPath replaces a leading ~ with the home directory. Env files, Compose and Kubernetes do not expand it.
func expandPath(path string) (string, error) {
	if path == "~" || len(path) > 1 && path[0] == '~' && os.IsPathSeparator(path[1]) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", errors.New("the home directory is unknown: give an absolute path")
		}
		return filepath.Join(home, path[1:]), nil
	}
	if unexpandedPath.MatchString(path) {
		return "", errors.New("it has a stray quote, or a ~user or variable that no shell expanded: give an absolute path")
	}
	return path, nil
}

// mayHoldData reports whether dir is a non-empty directory, or might be one but cannot be read.
func mayHoldData(dir string) bool {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return errors.Is(err, fs.ErrPermission) // other errors mean that the name is missing or invalid
	}
	entries, err := os.ReadDir(dir)
	return err != nil || len(entries) > 0
}

// replicaIDInDir returns the ID of the stopped replica in dir, or 0. It reads the whole log, so use it sparingly.
func replicaIDInDir(dir string) uint64 {
	if !mayHoldData(dir) {
		return 0
	}
	info, err := datadir.Inspect(dir)
	if err != nil {
		return 0
	}
	return info.Replica
}
