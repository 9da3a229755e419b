package lab

import (
	"sync/atomic"
	"time"

	"github.com/lni/vfs"
)

// A SyncDelay is the time that an fsync takes on the file systems that it wraps. Unlike a SlowDisk, it also covers
// directories and the files beside the log.
type SyncDelay struct{ delay atomic.Int64 }

// Set changes the duration of each later fsync.
func (s *SyncDelay) Set(delay time.Duration) { s.delay.Store(int64(delay)) }

// Wait takes as long as one fsync.
func (s *SyncDelay) Wait() { time.Sleep(time.Duration(s.delay.Load())) }

// Wrap returns fs with the delay in place of each fsync.
func (s *SyncDelay) Wrap(fs vfs.FS) vfs.FS { return syncDelayFS{fs, s} }

type syncDelayFS struct {
	vfs.FS
	delay *SyncDelay
}

func (fs syncDelayFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return syncDelayFile{f, fs.delay}, nil
}

func (fs syncDelayFS) Create(name string) (vfs.File, error)  { return fs.wrap(fs.FS.Create(name)) }
func (fs syncDelayFS) OpenDir(name string) (vfs.File, error) { return fs.wrap(fs.FS.OpenDir(name)) }

func (fs syncDelayFS) ReuseForWrite(from, to string) (vfs.File, error) {
	return fs.wrap(fs.FS.ReuseForWrite(from, to))
}

type syncDelayFile struct {
	vfs.File
	delay *SyncDelay
}

func (f syncDelayFile) Sync() error {
	f.delay.Wait()
	return nil
}
