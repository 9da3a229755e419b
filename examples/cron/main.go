// Command cron has five processes write a report every second, and kills the one that leads the cluster on the way. It
// ends with a count, and with status 0 only if every planned time had one run, or was logged as lost.
//
//	go run ./examples/cron
//	go run ./examples/cron -unclaimed    the same with a separate job in each process
//
// Where to read: worker.go is what an application does with the library, which is one call, election.Cron. This file
// starts the workers, and audit.go counts.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2

	workers = 5
	// workerEnv marks a process that the program started as one of its workers.
	workerEnv = "QUORUMLOCK_CRON_WORKER"
)

func main() {
	if os.Getenv(workerEnv) != "" {
		os.Exit(workerMain())
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("cron", flag.ContinueOnError)
	flags.SetOutput(stderr)
	unclaimed := flags.Bool("unclaimed", false, "run the report in each process, as a local scheduler would; the count then fails")
	ticks := flags.Int("ticks", 12, "how `many` planned times to count")
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return exitOK
	case err != nil:
		return exitUsage
	case flags.NArg() > 0 || *ticks < 4 || *ticks > 40:
		fmt.Fprintln(stderr, "cron: takes no arguments, and -ticks from 4 to 40")
		return exitUsage
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, watchdog := crew.Watch(ctx)
	defer watchdog.Stop()
	dir, err := os.MkdirTemp("", "cron-")
	if err != nil {
		fmt.Fprintln(stderr, "cron:", err)
		return exitFailed
	}
	defer os.RemoveAll(dir)
	d := &director{dir: dir, ticks: *ticks, claim: !*unclaimed, out: stdout, began: time.Now(), watchdog: watchdog}
	if err := d.run(ctx); err != nil {
		fmt.Fprintln(stderr, "cron:", err)
		return exitFailed
	}
	if !audit(stdout, d.heard, d.first, d.ticks) {
		return exitFailed
	}
	return exitOK
}

// A director starts the workers, kills one, and hears what they run.
type director struct {
	dir      string
	ticks    int
	claim    bool
	out      io.Writer
	began    time.Time
	watchdog *crew.Watchdog

	crew    [workers]*subprocess.Process
	reports chan report
	first   int64 // the first tick that ran; 0 before
	last    int64
	leader  int
	killed  int // 0 for nobody yet
	heard   []report
}

func (d *director) tell(format string, args ...any) {
	fmt.Fprintf(d.out, "%5.1fs  %s\n", time.Since(d.began).Seconds(), fmt.Sprintf(format, args...))
}

func (d *director) run(ctx context.Context) error {
	members, err := ports.Members(workers)
	if err != nil {
		return err
	}
	d.reports = make(chan report, 1024)
	defer func() {
		go func() {
			for _, p := range d.crew {
				if p != nil {
					p.KillAndWait()
				}
			}
			close(d.reports)
		}()
		for r := range d.reports {
			d.heard = append(d.heard, r)
		}
	}()
	for i := range workers {
		if err := d.start(i, members); err != nil {
			return err
		}
	}
	return d.listen(ctx)
}

// listen hears of runs until all that are to be counted are past, and kills the
// worker that leads the cluster after a third of them.
func (d *director) listen(ctx context.Context) error {
	for d.first == 0 || d.last <= d.first+int64(d.ticks) {
		r, err := d.next(ctx)
		if err != nil {
			return err
		}
		switch d.heard = append(d.heard, r); r.Msg {
		case msgRan:
			if r.Planned.Unix() > d.last {
				d.watchdog.Progress()
			}
			d.leader, d.first, d.last = r.Leader, cmp.Or(d.first, r.Planned.Unix()), max(d.last, r.Planned.Unix())
			d.tell("worker %d writes the report for %s", r.Worker, clockTime(r.Planned))
		case msgFailed, msgSkipped:
			d.tell("worker %d logs %q for %s: %s", r.Worker, r.Msg, clockTime(cmp.Or(r.Planned, r.Last)), r.Err)
		}
		if d.killed == 0 && d.leader != 0 && d.first != 0 && d.last >= d.first+int64(d.ticks)/3 {
			d.killed = d.leader
			if err := d.crew[d.killed-1].Signal(os.Kill); err != nil {
				return err
			}
			d.tell("KILL worker %d (SIGKILL), which leads the cluster", d.killed)
		}
	}
	return nil
}

// next returns the next report.
func (d *director) next(ctx context.Context) (report, error) {
	select {
	case r := <-d.reports:
		if r.Fatal != nil && r.Worker != d.killed {
			return r, fmt.Errorf("worker %d: %w", r.Worker, r.Fatal)
		}
		return r, nil
	case <-ctx.Done():
		return report{}, fmt.Errorf("after %d of %d planned times: %w", max(0, d.last-d.first), d.ticks, context.Cause(ctx))
	}
}

// start starts this program once more, as a worker. It ends when its standard input
// does.
func (d *director) start(i int, members map[uint64]string) error {
	job := "report"
	if !d.claim {
		job += fmt.Sprint("/", i)
	}
	cfg, err := json.Marshal(config{ID: uint64(i + 1), Members: members, Dir: filepath.Join(d.dir, fmt.Sprint(i+1)), Job: job})
	if err != nil {
		return err
	}
	cmd := subprocess.Self(workerEnv + "=" + string(cfg))
	cmd.Stderr = os.Stderr
	d.crew[i], err = subprocess.Start(cmd, subprocess.Options{
		ReadStdout: func(stdout io.Reader) {
			for lines := bufio.NewScanner(stdout); lines.Scan(); {
				r := report{Worker: i + 1}
				r.Fatal = json.Unmarshal(lines.Bytes(), &r)
				d.reports <- r
			}
		},
		OnExit: func(err error) {
			if err != nil {
				d.reports <- report{Worker: i + 1, Fatal: err}
			}
		},
	})
	return err
}

func clockTime(t time.Time) string { return t.UTC().Format("15:04:05.0") }
