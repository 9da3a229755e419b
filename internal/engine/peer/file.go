package peer

import (
	"fmt"
	"os"
	"path/filepath"
)

// ReplaceFile makes path hold data so that a crash at any moment leaves either
// the old or the new content, and a return without error the new one for good.
func ReplaceFile(path string, data []byte) error {
	dir := filepath.Dir(path)
	tmp, err := os.CreateTemp(dir, TempPrefix+"*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // gone already when all went well
	if err := fill(tmp, data); err != nil {
		return fmt.Errorf("write %s: %w", tmp.Name(), err)
	}
	if err := os.Rename(tmp.Name(), path); err != nil {
		return err
	}
	return SyncDir(dir)
}

// TempPrefix starts the names of files that ReplaceFile did not get to rename.
const TempPrefix = ".quorumlock-tmp-"

func fill(f *os.File, data []byte) error {
	_, err := f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// SyncDir makes the names in dir durable.
func SyncDir(dir string) error {
	d, err := OpenDir(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

// MakeDir makes dir and what leads to it, and the name of each durable: what is synced in
// dir would be lost with its name. sync is SyncDir, but in tests.
func MakeDir(dir string, sync func(dir string) error) error {
	var made []string // from dir upwards
	for at := filepath.Clean(dir); ; at = filepath.Dir(at) {
		if _, err := os.Stat(at); err == nil || at == filepath.Dir(at) {
			break
		}
		made = append(made, at)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, name := range made {
		if err := sync(filepath.Dir(name)); err != nil {
			return err
		}
	}
	return nil
}
