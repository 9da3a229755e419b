package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// A process runs until its standard input ends, which it also does if the director dies.
type process struct {
	name  string
	cmd   *exec.Cmd
	input io.Closer
	lines atomic.Int64  // that it has printed: a worker prints one for each entry
	wrote chan struct{} // signals that lines may have grown
	done  chan struct{}
	err   error // valid once done is closed
}

func start(name string, cmd *exec.Cmd) (_ *process, err error) {
	p := &process{name: name, cmd: cmd, wrote: make(chan struct{}, 1), done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = p, os.Stderr
	if p.input, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	go func() {
		defer close(p.done)
		p.err = cmd.Wait()
	}()
	return p, nil
}

// startSelf starts this program in another role.
func startSelf(name, role string, args ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self, args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	return start(name, cmd)
}

func startDoor(address string, replicas []string) (*process, error) {
	return startSelf("the front door", "door", append([]string{address}, replicas...)...)
}

// Write takes the standard output of the process.
func (p *process) Write(b []byte) (int, error) {
	p.lines.Add(int64(bytes.Count(b, []byte("\n"))))
	select {
	case p.wrote <- struct{}{}:
	default:
	}
	return len(b), nil
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill() // it may have ended
	_ = p.input.Close()      // which reaches an interpreter behind a wrapper script too
	<-p.done
}

// A crew is the workers. Each has the name under which it writes to the ledger.
type crew []*process

// startWorkers returns those that it has started, even with an error. The scripts must be laid out in dir.
func startWorkers(dir, ledger, door string, replicas []string) (c crew, err error) {
	for _, name := range []string{"go-1", "go-2", "go-3"} {
		p, err := startSelf(name, "worker", append([]string{name, ledger}, replicas...)...)
		if err != nil {
			return c, err
		}
		c = append(c, p)
	}
	for name, cmd := range map[string]*exec.Cmd{
		"python": exec.Command(python.program, filepath.Join(dir, "worker.py"), ledger, door),
		"node":   exec.Command(node.program, append([]string{filepath.Join(dir, "worker.mjs"), ledger}, replicas...)...),
	} {
		p, err := start(name, cmd)
		if err != nil {
			return c, err
		}
		c = append(c, p)
	}
	return c, nil
}

// awaitEntries waits until each worker has added n more entries.
func (c crew) awaitEntries(ctx context.Context, n int64) error {
	all, ctx := errgroup.WithContext(ctx)
	for _, p := range c {
		all.Go(func() error {
			for goal := p.lines.Load() + n; p.lines.Load() < goal; {
				select {
				case <-p.wrote:
				case <-p.done:
					return fmt.Errorf("worker %s ended early: %v", p.name, p.cmd.ProcessState)
				case <-ctx.Done():
					return fmt.Errorf("waiting for worker %s: %w", p.name, ctx.Err())
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// finish lets the workers end, and returns how many entries each has reported.
func (c crew) finish(ctx context.Context) (map[string]int, error) {
	for _, p := range c {
		_ = p.input.Close()
	}
	reported := map[string]int{}
	for _, p := range c {
		select {
		case <-p.done:
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for worker %s to end: %w", p.name, ctx.Err())
		}
		if p.err != nil {
			return nil, fmt.Errorf("worker %s: %w", p.name, p.err)
		}
		reported[p.name] = int(p.lines.Load())
	}
	return reported, nil
}

func (c crew) kill() {
	for _, p := range c {
		p.kill()
	}
}
