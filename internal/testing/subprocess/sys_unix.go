//go:build unix

package subprocess

import (
	"os/exec"
	"syscall"
)

// CanPause reports whether this system supports Pause and Resume.
const CanPause = true

// Pause suspends the process with SIGSTOP. It does not wait for the signal to take effect.
func (p *Process) Pause() error { return p.Signal(syscall.SIGSTOP) }

// Resume continues a paused process with SIGCONT.
func (p *Process) Resume() error { return p.Signal(syscall.SIGCONT) }

// NewGroup makes cmd start in its own process group, so that Ctrl-C at the terminal reaches only the parent.
func NewGroup(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Setpgid = true
}
