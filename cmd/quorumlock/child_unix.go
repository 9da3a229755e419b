//go:build unix

package main

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// forwardedSignals are the signals that "quorumlock run" forwards to the child.
var forwardedSignals = []os.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2}

func signalNumber(s os.Signal) int {
	n, _ := s.(syscall.Signal)
	return int(n)
}

// A child is the process started by "quorumlock run". It has its own process group, so that its descendants can be
// killed with it.
type child struct {
	cmd        *exec.Cmd
	done       chan struct{} // closed when the process has exited
	foreground bool          // its group was made the terminal's foreground process group
}

// stdinFD is the descriptor used to control the terminal.
const stdinFD = 0

// startChild starts cmd. It must be called on the main thread, because on Linux the child is killed when the thread
// that started it exits, for whatever reason.
//
// If this process is in the terminal's foreground, the child takes its place there, so that the child can read input
// and receives Ctrl-C.
func startChild(cmd *exec.Cmd) (*child, error) {
	c := &child{cmd: cmd, done: make(chan struct{})}
	pgrp, err := unix.IoctlGetInt(stdinFD, unix.TIOCGPGRP)
	c.foreground = err == nil && pgrp == unix.Getpgrp()
	cmd.SysProcAttr = sysProcAttr()
	cmd.SysProcAttr.Setpgid = true
	cmd.SysProcAttr.Foreground, cmd.SysProcAttr.Ctty = c.foreground, stdinFD
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	// restoreTerminal runs in the background process group, where SIGTTOU would stop this process. Ignore the signal
	// only after Start, so that the child does not inherit the setting.
	signal.Ignore(unix.SIGTTOU)
	go func() {
		defer close(c.done)
		_ = cmd.Wait() // exitCode reports the result
	}()
	return c, nil
}

// signal sends s to the child's whole process group.
func (c *child) signal(s os.Signal) { _ = unix.Kill(-c.cmd.Process.Pid, s.(syscall.Signal)) }

// terminate sends SIGTERM, followed by SIGCONT because a stopped process cannot handle SIGTERM.
func (c *child) terminate() {
	c.signal(unix.SIGTERM)
	c.signal(unix.SIGCONT)
}

func (c *child) kill() { c.signal(unix.SIGKILL) }

// restoreTerminal moves this process back to the terminal's foreground.
func (c *child) restoreTerminal() {
	if c.foreground {
		_ = unix.IoctlSetPointerInt(stdinFD, unix.TIOCSPGRP, unix.Getpgrp())
	}
}

// exitCode returns the exit status as a shell reports it: 128 plus the signal number if a signal killed the child.
func (c *child) exitCode() int {
	if s, ok := c.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && s.Signaled() {
		return 128 + int(s.Signal())
	}
	return c.cmd.ProcessState.ExitCode()
}
