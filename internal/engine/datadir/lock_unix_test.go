//go:build unix

package datadir

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A directory that was given back can be had at once, although a process that is being
// started by another part of the program has a copy of what locked it.
func TestDirectoryIsFreeWhileAProcessStarts(t *testing.T) {
	o := used(t)
	d, err := Open(o)
	require.NoError(t, err)
	inherited, err := unix.Dup(int(d.lock.Fd()))
	require.NoError(t, err)
	defer func() { require.NoError(t, unix.Close(inherited)) }()
	d.Release()
	d, err = Open(o)
	require.NoError(t, err)
	d.Release()
}
