// Package crew runs the worker processes of an example. The parent process, called the director, sends orders to each
// worker's standard input and reads reports from its standard output. Both are JSON values, one per line.
package crew

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// CanPause reports whether this system can pause and resume a worker.
const CanPause = subprocess.CanPause

// A Worker describes the process to start.
type Worker struct {
	ID     uint64
	Life   int    // 1 for a worker's first process, 2 after its restart
	Env    string // environment variable that makes the program run as a worker
	Log    string // path of the file that receives the worker's standard error
	Echo   bool   // whether to copy the worker's standard error to the director's
	Config any    // first value sent to the worker, before any order
}

// A Process is a worker that has been started. The worker exits when its standard input is closed.
type Process struct {
	Worker
	*subprocess.Process
	Doomed bool // whether the director expects the process to exit
}

// Start runs the current executable as a worker. A separate goroutine calls onReport for each report, and then onExit
// with the exit status.
//
// The calling goroutine must be locked to its thread and live as long as the director: see subprocess.DieWithParent.
func Start[Report any](w Worker, onReport func(Report), onExit func(status string)) (*Process, error) {
	cmd := subprocess.Self(w.Env + "=1")
	subprocess.DieWithParent(cmd)
	if w.Echo {
		cmd.Stderr = os.Stderr
	}
	child, err := subprocess.Start(cmd, subprocess.Options{
		LogFile: w.Log,
		ReadStdout: func(stdout io.Reader) {
			for lines := bufio.NewScanner(stdout); lines.Scan(); {
				var r Report
				if json.Unmarshal(lines.Bytes(), &r) == nil {
					onReport(r)
				}
			}
		},
		OnExit: func(error) { onExit(cmd.ProcessState.String()) },
	})
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(child.Stdin).Encode(w.Config); err != nil {
		child.Kill()
		return nil, fmt.Errorf("worker %d: %w", w.ID, err)
	}
	return &Process{Worker: w, Process: child}, nil
}

// Tell sends an order to the worker.
func (p *Process) Tell(order any) error {
	if err := json.NewEncoder(p.Stdin).Encode(order); err != nil {
		return fmt.Errorf("worker %d does not listen: %w", p.ID, err)
	}
	return nil
}

// Kill marks the worker's exit as expected and sends it SIGKILL.
func (p *Process) Kill() {
	p.Doomed = true
	p.Process.Kill()
}

// LastWords returns the end of the worker's log, for an error message.
func (p *Process) LastWords() string {
	const maxLines = 10
	data := p.ReadLog()
	if len(data) == 0 {
		return "it left no message"
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	return "its last words:\n" + strings.Join(lines[max(0, len(lines)-maxLines):], "\n")
}
