package gatewaytest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// A process runs until its standard input ends, which it also does if the director dies.
type process struct {
	*subprocess.Process
	name  string
	lines atomic.Int64  // number of lines printed; a worker prints one for each entry
	wrote chan struct{} // signals that lines may have grown
}

func start(name string, cmd *exec.Cmd) (_ *process, err error) {
	p := &process{name: name, wrote: make(chan struct{}, 1)}
	cmd.Stdout, cmd.Stderr = p, os.Stderr
	if p.Process, err = subprocess.Start(cmd, subprocess.Options{}); err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	return p, nil
}

// startSelf starts this program in another role.
func startSelf(name, role string, args ...string) (*process, error) {
	return start(name, subprocess.Self(roleEnv+"="+role, args...))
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
				case <-p.Done():
					return fmt.Errorf("worker %s ended early: %v", p.name, p.State())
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
		_ = p.Stdin.Close()
	}
	reported := map[string]int{}
	for _, p := range c {
		select {
		case <-p.Done():
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for worker %s to end: %w", p.name, ctx.Err())
		}
		if err := p.Wait(); err != nil {
			return nil, fmt.Errorf("worker %s: %w", p.name, err)
		}
		reported[p.name] = int(p.lines.Load())
	}
	return reported, nil
}

func (c crew) kill() {
	for _, p := range c {
		p.KillAndWait()
	}
}
