package private

import (
	"io/fs"
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMountPointKeepsItsMode(t *testing.T) {
	dir := t.TempDir()
	var info fs.FileInfo
	var mountErr, statErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the thread ends with this goroutine, and its mounts with the thread
		if mountErr = syscall.Unshare(syscall.CLONE_NEWNS); mountErr == nil {
			mountErr = syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
		}
		if mountErr == nil {
			mountErr = syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=775,size=64k")
		}
		if mountErr == nil {
			RestrictIfDedicated(dir, isData)
			info, statErr = os.Stat(dir)
			_ = syscall.Unmount(dir, 0)
		}
	}()
	<-done
	if mountErr != nil {
		t.Skip("cannot mount a volume: ", mountErr)
	}
	require.NoError(t, statErr)
	require.Equal(t, fs.FileMode(0o775), info.Mode().Perm())
}
