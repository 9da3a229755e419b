package simulation

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
)

// A kill writes nothing more. The goroutines of a killed process can only be ended by Close, so the disk refuses what
// they still write to the log and the snapshots. The small files beside those bypass the simulated disk, and are put back.
// The record of an instance needs neither, since Close does not write it.

// killDisk ends the writes of a pod's process. The caller closes the node, and then calls closed.
func (w *fleet) killDisk(p *pod) (closed func()) {
	p.access.Kill()
	replicaDir := filepath.Join(p.dir, dir.ReplicaDirName)
	before := readFiles(replicaDir)
	return func() { w.checkDisk(p, restoreFiles(replicaDir, before)) }
}

// readFiles returns the contents of the files in a directory, by path. It skips subdirectories.
func readFiles(dir string) map[string][]byte {
	files := make(map[string][]byte)
	entries, _ := os.ReadDir(dir) // the pod may host no replica
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if content, err := os.ReadFile(path); err == nil {
			files[path] = content
		}
	}
	return files
}

// restoreFiles undoes the changes to the files in a directory. It touches no other file, since the record names change times.
func restoreFiles(dir string, before map[string][]byte) (failures error) {
	for path, content := range readFiles(dir) {
		if former, existed := before[path]; !existed {
			failures = errors.Join(failures, os.Remove(path))
		} else if !bytes.Equal(content, former) {
			failures = errors.Join(failures, os.WriteFile(path, former, 0o600))
		}
	}
	return failures
}
