//go:build !linux

package subprocess

import "os/exec"

// DieWithParent is only NewGroup on this system, which cannot kill a child when its parent dies. The child must exit
// when its standard input is closed.
func DieWithParent(cmd *exec.Cmd) { NewGroup(cmd) }
