package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// The messages that serveTenant logs.
const (
	msgStarts = "the tenant starts"
	msgStops  = "the tenant stops"
)

// stepLimit ends a run in which the tenants do not move as they should.
const stepLimit = 2 * time.Minute

// A report is a record of a worker's log, or the news that the worker has exited.
type report struct {
	Time        time.Time
	Msg, Tenant string
	Token       uint64

	worker uint64
	exit   string // the exit status
}

// A director starts and kills the workers, and prints where the tenants run.
type director struct {
	dir   string
	out   io.Writer
	began time.Time

	workers map[uint64]*crew.Process // those that run
	servers map[uint64]string        // the HTTP address of each
	traffic <-chan time.Time         // nil while the tenants get no events
	reports chan report
	history history
}

func newDirector(dir string, out io.Writer) *director {
	return &director{
		dir: dir, out: out, began: time.Now(),
		workers: make(map[uint64]*crew.Process),
		servers: make(map[uint64]string),
		reports: make(chan report, 1024), // far more than a run has, so no worker waits
		history: make(history),
	}
}

func (d *director) tell(format string, args ...any) {
	fmt.Fprintf(d.out, "%5.1fs  %s\n", time.Since(d.began).Seconds(), fmt.Sprintf(format, args...))
}

// explain continues what tell has printed.
func (d *director) explain(format string, args ...any) {
	fmt.Fprintf(d.out, "        %s\n", fmt.Sprintf(format, args...))
}

// start runs this program once more for each worker.
func (d *director) start(ids ...uint64) error {
	addresses, _, err := ports.Claim("127.0.0.1", 2*len(ids))
	if err != nil {
		return err
	}
	for i, id := range ids {
		d.servers[id] = addresses[len(ids)+i]
		c := config{Name: fmt.Sprint("worker ", id), Dir: filepath.Join(d.dir, fmt.Sprint(id)), Address: addresses[i], HTTP: d.servers[id], All: addresses[:len(ids)]}
		worker := crew.Worker{ID: id, Env: workerEnv, Log: c.Dir + ".log", Config: c}
		pass := func(r report) {
			r.worker = id
			d.reports <- r
		}
		process, err := crew.Start(worker, pass, func(status string) { pass(report{Time: time.Now(), exit: status}) })
		if err != nil {
			return err
		}
		d.workers[id] = process
	}
	return nil
}

// kill leaves the worker in the discovery list, as if its machine had died.
func (d *director) kill(id uint64) {
	d.workers[id].KillAndWait()
	delete(d.workers, id)
}

func (d *director) close() {
	for id := range d.workers {
		d.kill(id)
	}
}

// await prints each move until all tenants run, and the hot tenant's worker runs at most so many. It then prints the shares,
// and a routed request.
func (d *director) await(ctx context.Context, most int) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	ids := slices.Sorted(maps.Keys(d.workers))
	for !d.history.allRun(ids) || len(d.history.share(d.history.owner(hotTenant))) > most {
		var err error
		select {
		case r := <-d.reports:
			err = d.hear(r)
		case <-d.traffic:
			err = d.sendRound()
		case <-ctx.Done():
			err = fmt.Errorf("waiting for the tenants: %w", ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	for _, id := range ids {
		share := d.history.share(id)
		d.explain("worker %d runs %d: %s", id, len(share), strings.Join(share, " "))
	}
	return d.showRequest(ids)
}

func (d *director) hear(r report) error {
	switch {
	case r.exit != "" && d.workers[r.worker] != nil:
		return fmt.Errorf("worker %d ended by itself (%s), and %s", r.worker, r.exit, d.workers[r.worker].LastWords())
	case r.exit != "":
		d.history.stopAll(r.worker, r.Time)
	case r.Msg == msgStarts:
		if len(d.history[r.Tenant]) > 0 {
			d.tell("%-5s moves from worker %d to worker %d", r.Tenant, d.history.owner(r.Tenant), r.worker)
		}
		d.history.start(r)
	case r.Msg == msgStops:
		d.history.stop(r)
	}
	return nil
}
