//go:build !unix

package main

import (
	"os"
	"os/exec"
)

// forwardedSignals are the signals that "quorumlock run" forwards to the child.
var forwardedSignals = []os.Signal{os.Interrupt}

// signalNumber returns the Unix number of SIGINT, the only forwarded signal.
func signalNumber(os.Signal) int { return 2 }

// A child is the process started by "quorumlock run". On non-Unix platforms every signal kills it, and its descendants
// are not killed with it.
type child struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited
}

func startChild(cmd *exec.Cmd) (*child, error) {
	c := &child{cmd: cmd, done: make(chan struct{})}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(c.done)
		_ = cmd.Wait() // exitCode reports the result
	}()
	return c, nil
}

func (c *child) signal(os.Signal) { c.kill() }
func (c *child) terminate()       { c.kill() }
func (c *child) kill()            { _ = c.cmd.Process.Kill() }
func (c *child) restoreTerminal() {}
func (c *child) exitCode() int    { return c.cmd.ProcessState.ExitCode() }
