package subprocess

import (
	"os/exec"
	"syscall"
)

// DieWithParent is NewGroup, and also makes the kernel kill the child when the parent dies, even if the child is paused.
//
// Linux sends the signal when the thread that started the child exits. The caller must therefore start cmd from a
// goroutine that is locked to its thread (runtime.LockOSThread) and outlives the child.
func DieWithParent(cmd *exec.Cmd) {
	NewGroup(cmd)
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
