package dir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// A RecordFile stays open, so that its record can be erased even after the directory was moved.
type RecordFile struct {
	file  *os.File
	dir   string // in which it was opened
	stamp string // of its record

	last     *record.Record       // what the file has, or nil if it is empty or unknown
	contents rules.RecordContents // what a later process may find, also if the file could not be opened
}

// Contents returns what a later process may find in the record.
func (f *RecordFile) Contents() rules.RecordContents { return f.contents }

// ReadFormer returns the record that a former process has left in d, whoever that was, or nil. The record counts for
// Contents until EraseAll or Write succeeds, even if this process cannot take it over.
func (f *RecordFile) ReadFormer(d *Directory, boot string, uptime time.Duration) *record.Record {
	path := d.LockedPath()
	if path == "" {
		if !d.isTemporary() { // Options.Dir may come back, but a lost temporary directory is replaced
			f.contents = rules.ContentsOfUnreadableRecord()
		}
		return nil
	}
	r, err := ParseRecord(path)
	if err != nil { // Inherit has reported it
		f.contents = rules.ContentsOfUnreadableRecord()
		return nil
	}
	f.contents = rules.ContentsOfFormerRecord(r, boot, uptime)
	return r
}

// open opens the file in dir, after erasing any other that was open.
func (f *RecordFile) open(dir string) (err error) {
	name := filepath.Join(dir, RecordName)
	if f.file != nil {
		opened, _ := f.file.Stat() // SameFile is false after an error
		if named, _ := os.Stat(name); os.SameFile(opened, named) {
			return nil
		}
		if err := f.Erase(); err != nil {
			return err
		}
		f.Close()
	}
	f.dir = dir
	f.file, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	return err
}

// TakeOver opens the file in dir, in which a former process has left r.
func (f *RecordFile) TakeOver(dir string, r *record.Record) error {
	if err := f.open(dir); err != nil {
		return err
	}
	f.stamp = r.Stamp
	f.last = r
	return nil
}

// Write replaces the record. After an error it erases the file, unless the volume is full and the last record is still true.
func (f *RecordFile) Write(dir string, r record.Record) error {
	if err := f.open(dir); err != nil {
		return err
	}
	former, stamp := stampPaths(dir, f.stamp)
	err := createEmpty(stamp)
	r.Format = recordFormat
	r.Stamp = fileVersion(stamp)
	text, _ := json.Marshal(r) // cannot fail for this type
	if err == nil {
		err = f.grow(int64(len(text)))
	}
	if IsVolumeFull(err) && f.last.IsImpliedBy(&r) { // nothing has touched that record yet
		return err
	}
	if err == nil {
		_, err = f.file.WriteAt(text, 0)
	}
	if err != nil {
		return errors.Join(err, f.Erase())
	}
	f.stamp = r.Stamp
	f.last = &r
	f.contents = rules.RecordContents{HasReplica: r.Replica != nil, WrittenAt: r.Uptime}
	return errors.Join(os.RemoveAll(former), f.file.Truncate(int64(len(text)))) // ReadRecord ignores the rest of a longer record
}

// grow extends the file to size, so that a lack of space does not tear its record.
func (f *RecordFile) grow(size int64) error {
	info, err := f.file.Stat()
	if err != nil || info.Size() >= size {
		return err
	}
	_, err = f.file.WriteAt(make([]byte, size-info.Size()), info.Size())
	return err
}

// Erase empties the open file. It needs no free space.
func (f *RecordFile) Erase() error {
	if f.file == nil {
		return nil
	}
	f.last = nil
	if stamp, _ := stampPaths(f.dir, f.stamp); f.stamp != "" && fileVersion(stamp) == f.stamp {
		_ = os.Remove(stamp) // only a copy of the record could still use it
	}
	return f.file.Truncate(0)
}

// EraseAll empties the open file, and the record in d. They differ if the directory was replaced, or if this process has
// not taken its record over. It needs no free space.
func (f *RecordFile) EraseAll(d *Directory) error {
	err := f.Erase()
	d.lockAgain()
	switch path := d.LockedPath(); {
	case path != "":
		err = errors.Join(err, eraseRecordIn(path))
	case f.file == nil && !d.isTemporary(): // Options.Dir may come back, but a lost temporary directory is replaced
		err = removedError(d.path)
	}
	if err == nil {
		f.contents = rules.RecordContents{}
	}
	return err
}

// eraseRecordIn empties the record in dir, if there is one.
func eraseRecordIn(dir string) error {
	err := os.Truncate(filepath.Join(dir, RecordName), 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// OpenUnread opens the file in Options.Dir. EraseAll then reaches the record of a former process, even if the directory is moved.
func (f *RecordFile) OpenUnread(d *Directory) error {
	path := d.LockedPath()
	if d.isTemporary() || path == "" {
		return nil
	}
	return f.open(path)
}

// Close closes the file, and keeps its record.
func (f *RecordFile) Close() {
	if f.file != nil {
		_ = f.file.Close() // nothing is buffered
		f.file = nil
	}
}

// stampPaths returns the paths of the two stamps in dir, beginning with one that has the given version. A stamp is an
// empty file that is created for one record, which names its version. They alternate, so that a crash leaves a valid pair.
func stampPaths(dir, version string) (present, next string) {
	present = filepath.Join(dir, stampPrefix+"0")
	next = filepath.Join(dir, stampPrefix+"1")
	if fileVersion(present) != version {
		return next, present
	}
	return present, next
}
