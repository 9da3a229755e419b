package app

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/quorumlock/quorumlock"
)

// unexpanded matches a path that only a shell could read: one with an unpaired quote, ~user, or a variable at its start.
var unexpanded = regexp.MustCompile(`^["'“‘~$%]|["”]$`)

// expand replaces a leading ~ by the home directory. Env files, Compose and Kubernetes leave that to the program.
func expand(path string) (string, error) {
	if path == "~" || len(path) > 1 && path[0] == '~' && os.IsPathSeparator(path[1]) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", errors.New("the home directory is unknown: give an absolute path")
		}
		return filepath.Join(home, path[1:]), nil
	}
	if unexpanded.MatchString(path) {
		return "", errors.New("it has a stray quote, or a ~user or variable that no shell expanded: give an absolute path")
	}
	return path, nil
}

// occupied reports whether dir may hold data.
func occupied(dir string) bool {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return errors.Is(err, fs.ErrPermission) // other errors say that there is no such name, or can be none
	}
	entries, err := os.ReadDir(dir)
	return err != nil || len(entries) > 0
}

// replicaIn returns the id of the stopped replica in dir, or 0. It reads the whole log, so it is for rare cases.
func replicaIn(dir string) uint64 {
	if !occupied(dir) {
		return 0
	}
	info, err := quorumlock.InspectDirectory(dir)
	if err != nil {
		return 0
	}
	return info.Replica
}
