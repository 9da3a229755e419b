//go:build unix

package testenv

import (
	"os"

	"golang.org/x/sys/unix"
)

// TakeDescriptors leaves this process no more than n file descriptors to open, until give is
// called.
func TakeDescriptors(n int) (give func(), err error) {
	files, err := TakeAllDescriptors()
	if err != nil {
		return nil, err
	}
	GiveBack(&files, n)
	return func() { GiveBack(&files, len(files)) }, nil
}

// TakeAllDescriptors leaves this process no file descriptor to open.
func TakeAllDescriptors() (files []*os.File, err error) {
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 256, Max: 256}); err != nil {
		return nil, err
	}
	for {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return files, nil
		}
		files = append(files, f)
	}
}

// GiveBack closes n of the files.
func GiveBack(files *[]*os.File, n int) {
	for range n {
		_ = (*files)[0].Close()
		*files = (*files)[1:]
	}
}
