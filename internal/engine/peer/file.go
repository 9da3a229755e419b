package peer

import (
	"cmp"
	"os"
	"path/filepath"
)

// ReplaceFile atomically replaces the contents of path with data. A crash leaves either the old or the new contents. If
// it returns nil, the new contents are durable.
func ReplaceFile(path string, data []byte) error {
	dir := filepath.Dir(path)
	tmp, err := os.CreateTemp(dir, TempPrefix+"*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // no-op after a successful rename
	if err := writeAndClose(tmp, data); err != nil {
		return err // it names the file
	}
	if err := os.Rename(tmp.Name(), path); err != nil {
		return err
	}
	return SyncDir(dir)
}

// ReplaceBuffered is like ReplaceFile, but leaves the new contents in the page cache. They outlast the process, but
// not a power loss or a failed writeback. See "The files beside a buffered log" in docs/design/storage.md.
func ReplaceBuffered(path string, data []byte) error {
	tmp, err := os.CreateTemp(filepath.Dir(path), TempPrefix+"*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // after an exchange, it has the old contents
	_, err = tmp.Write(data)
	if err = cmp.Or(err, tmp.Close()); err != nil {
		return err
	}
	if exchangeFiles(tmp.Name(), path) {
		return nil
	}
	return os.Rename(tmp.Name(), path)
}

// TempPrefix is the name prefix of ReplaceFile's temporary files, which a crash may leave behind.
const TempPrefix = ".quorumlock-tmp-"

func writeAndClose(f *os.File, data []byte) error {
	_, err := f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// SyncDir fsyncs dir, which makes its entries durable.
func SyncDir(dir string) error {
	d, err := OpenDir(dir)
	if err != nil {
		return err
	}
	return cmp.Or(d.Sync(), d.Close())
}

// MakeDir creates dir and any missing parents, and syncs the parent of each new directory. Otherwise a crash could lose
// dir along with the files synced in it. sync is SyncDir, except in tests.
func MakeDir(dir string, sync func(dir string) error) error {
	var created []string // ordered from dir upward
	for at := filepath.Clean(dir); ; at = filepath.Dir(at) {
		if _, err := os.Stat(at); err == nil || at == filepath.Dir(at) {
			break
		}
		created = append(created, at)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, name := range created {
		if err := sync(filepath.Dir(name)); err != nil {
			return err
		}
	}
	return nil
}
