// Package subprocess supervises the child processes of tests, benchmarks and examples. It starts a child, captures its
// output, signals it and reaps it. The protocol between parent and child is up to the caller.
package subprocess

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"time"
)

// Options configures Start. All fields are optional.
type Options struct {
	// LogFile is the path of a file to which the child's standard error is appended, in addition to the command's
	// Stderr. The file also receives standard output, unless ReadStdout or the command's Stdout is set.
	LogFile string
	// ReadStdout consumes the child's standard output in a separate goroutine. The child is not reaped until
	// ReadStdout returns, so no output is lost. Output that it leaves unread is discarded.
	ReadStdout func(io.Reader)
	// OnExit is called with the result of exec.Cmd.Wait, after ReadStdout returns and before Done is closed.
	OnExit func(error)
}

// A Process is a child process that has been started. Its methods are safe for concurrent use.
type Process struct {
	// Stdin is the child's standard input. The system closes it if the parent dies, so a child that exits at the end
	// of its input does not outlive the parent.
	Stdin io.WriteCloser

	cmd     *exec.Cmd
	logFile string
	done    chan struct{}
	err     error // result of cmd.Wait; valid once done is closed
}

// Self returns a command that runs the current executable again, with env ("key=value") added to its environment.
func Self(env string, args ...string) *exec.Cmd {
	path, err := os.Executable()
	cmd := exec.Command(path, args...)
	cmd.Env = append(os.Environ(), env)
	if err != nil {
		cmd.Err = err // returned by Start
	}
	return cmd
}

// Start starts cmd and reaps it in the background. It forks on the calling thread, so the child inherits that thread's
// Linux namespaces. The caller must not set cmd.Stdin or call cmd.Wait.
func Start(cmd *exec.Cmd, o Options) (_ *Process, err error) {
	var log *os.File // closing a nil file is harmless
	if o.LogFile != "" {
		if log, err = os.OpenFile(o.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
			return nil, err
		}
		if cmd.Stderr == nil {
			cmd.Stderr = log
		} else {
			cmd.Stderr = io.MultiWriter(log, cmd.Stderr)
		}
		if cmd.Stdout == nil && o.ReadStdout == nil {
			cmd.Stdout = log
		}
	}
	p := &Process{cmd: cmd, logFile: o.LogFile, done: make(chan struct{})}
	var stdout io.Reader
	if p.Stdin, err = cmd.StdinPipe(); err == nil && o.ReadStdout != nil {
		stdout, err = cmd.StdoutPipe()
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		_ = log.Close()
		return nil, err
	}
	go func() {
		defer close(p.done)
		if stdout != nil {
			o.ReadStdout(stdout)
			_, _ = io.Copy(io.Discard, stdout) // a full pipe would block the child
		}
		p.err = cmd.Wait()
		_ = log.Close()
		if o.OnExit != nil {
			o.OnExit(p.err)
		}
	}()
	return p, nil
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Signal sends a signal to the process. It fails if the process has been reaped.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Kill sends SIGKILL, which also ends a paused process. It does not wait, and does nothing if the process has exited.
func (p *Process) Kill() { _ = p.Signal(os.Kill) }

// KillAndWait kills the process and waits until it has been reaped. It also closes Stdin, so that a program behind a
// wrapper script exits too.
func (p *Process) KillAndWait() {
	p.Kill()
	_ = p.Stdin.Close()
	<-p.done
}

// Done returns a channel that is closed once the process has been reaped and all its output has been consumed.
func (p *Process) Done() <-chan struct{} { return p.done }

// Exited reports whether Done is closed.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Wait waits for Done and returns the result of exec.Cmd.Wait, which is nil for exit status 0.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// WaitTimeout waits for Done. It returns an error only if the timeout expires first, whatever the exit status.
func (p *Process) WaitTimeout(timeout time.Duration) error {
	select {
	case <-p.done:
		return nil
	case <-time.After(timeout):
		return errors.New("process does not end")
	}
}

// State waits for Done and returns the exit status.
func (p *Process) State() *os.ProcessState {
	<-p.done
	return p.cmd.ProcessState
}

// ReadLog returns the current contents of Options.LogFile, or nil if the file cannot be read.
func (p *Process) ReadLog() []byte {
	data, _ := os.ReadFile(p.logFile)
	return data
}
