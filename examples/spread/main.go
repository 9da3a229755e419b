// Command spread runs twelve tenants in three processes. It then adds a fourth process, kills the first, and prints each
// tenant that moves. It takes about a minute, since it keeps the library's default timeouts. It ends with status 0 only
// if each step ended with even shares, and no tenant ran in two processes at once.
//
//	go run ./examples/spread
//
// Where to read: tenants.go is what an application does with the library, which is one call, election.Spread. worker.go
// opens the node, director.go starts and kills the processes, and history.go checks what they have logged.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
)

const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2

	// workerEnv marks a process that the program started as one of its workers.
	workerEnv = "QUORUMLOCK_SPREAD_WORKER"
)

func main() {
	if os.Getenv(workerEnv) != "" {
		os.Exit(workerMain())
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("spread", flag.ContinueOnError)
	flags.SetOutput(stderr)
	if status, ok := crew.ParseFlags(flags, args); !ok {
		return status
	}
	if err := demonstrate(stdout); err != nil {
		fmt.Fprintln(stderr, "spread:", err)
		return exitFailed
	}
	return exitOK
}

func demonstrate(out io.Writer) error {
	runtime.LockOSThread() // the workers die with the thread that started them
	defer runtime.UnlockOSThread()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "spread-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	d := newDirector(dir, out)
	defer d.close()

	d.tell("START workers 1, 2 and 3, which share %d tenants.", len(tenants))
	d.explain("A new cluster waits about 13 s before it grants its first lock.")
	if err := d.start(1, 2, 3); err != nil {
		return err
	}
	if err := d.awaitEvenShares(ctx); err != nil {
		return err
	}

	d.tell("START worker 4.")
	d.explain("A new process waits 30 s before it takes running tenants, so that one in a crash loop takes none.")
	if err := d.start(4); err != nil {
		return err
	}
	if err := d.awaitEvenShares(ctx); err != nil {
		return err
	}

	d.tell("KILL worker 1 (SIGKILL).")
	d.explain("Its tenants move when its locks expire, within about 10 s. The other tenants keep running.")
	d.kill(1)
	if err := d.awaitEvenShares(ctx); err != nil {
		return err
	}

	if err := d.history.audit(); err != nil {
		return err
	}
	fmt.Fprintln(out, "The check HOLDS: no tenant ran in two processes at once, and each move raised its fencing token.")
	return nil
}
