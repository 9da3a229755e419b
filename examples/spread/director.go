package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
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

	workers   map[uint64]*crew.Process // those that run
	addresses []string
	reports   chan report
	closed    chan struct{}
	history   history
}

func newDirector(dir string, out io.Writer) *director {
	return &director{
		dir: dir, out: out, began: time.Now(),
		workers: make(map[uint64]*crew.Process),
		reports: make(chan report, 1024),
		closed:  make(chan struct{}),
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

// start adds workers to the discovery list, and runs this program once more for each.
func (d *director) start(ids ...uint64) error {
	addresses, _, err := ports.Claim("127.0.0.1", len(ids))
	if err != nil {
		return err
	}
	d.addresses = append(d.addresses, addresses...)
	listFile := filepath.Join(d.dir, "addresses")
	if err := replaceFile(listFile, strings.Join(d.addresses, "\n")); err != nil {
		return err
	}
	for i, id := range ids {
		dir := filepath.Join(d.dir, fmt.Sprint("worker-", id))
		worker := crew.Worker{ID: id, Env: workerEnv, Log: dir + ".log", Config: config{Address: addresses[i], Dir: dir, ListFile: listFile}}
		process, err := crew.Start(worker, func(r report) { d.pass(id, r) }, func(status string) { d.pass(id, report{Time: time.Now(), exit: status}) })
		if err != nil {
			return err
		}
		d.workers[id] = process
	}
	return nil
}

// replaceFile writes a file in one step, since a worker must never read a part of the discovery list.
func replaceFile(path, text string) error {
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// pass hands a report from a worker's goroutine to awaitEvenShares.
func (d *director) pass(worker uint64, r report) {
	r.worker = worker
	select {
	case d.reports <- r:
	case <-d.closed:
	}
}

// kill leaves the worker in the discovery list, as if its machine had died.
func (d *director) kill(id uint64) {
	d.workers[id].KillAndWait()
	delete(d.workers, id)
}

func (d *director) close() {
	close(d.closed)
	for id := range d.workers {
		d.kill(id)
	}
}

// awaitEvenShares prints each move until the workers have even shares of the tenants, and then prints the shares.
func (d *director) awaitEvenShares(ctx context.Context) error {
	ctx, watchdog := crew.Watch(ctx)
	defer watchdog.Stop()
	ids := slices.Sorted(maps.Keys(d.workers))
	for !d.history.even(ids) {
		select {
		case r := <-d.reports:
			if err := d.hear(r); err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("waiting for even shares: %w", context.Cause(ctx))
		}
	}
	d.tell("The shares are even:")
	for _, id := range ids {
		share := d.history.share(id)
		d.explain("worker %d runs %d: %s", id, len(share), strings.Join(share, " "))
	}
	fmt.Fprintln(d.out)
	return nil
}

func (d *director) hear(r report) error {
	switch {
	case r.exit != "" && d.workers[r.worker] != nil:
		return fmt.Errorf("worker %d ended by itself (%s), and %s", r.worker, r.exit, d.workers[r.worker].LastWords())
	case r.exit != "":
		d.history.stopAll(r.worker, r.Time)
	case r.Msg == msgStarts:
		if before := d.history[r.Tenant]; len(before) > 0 {
			last := before[len(before)-1]
			d.tell("%-5s moves from worker %d to worker %d", r.Tenant, last.worker, r.worker)
		}
		d.history.start(r)
	case r.Msg == msgStops:
		d.history.stop(r)
	}
	return nil
}
