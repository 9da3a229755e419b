// Command spread runs twelve tenants in three processes, which route each request to its tenant. One tenant gets busy, so
// others make room for it. Then its process is killed. The command takes about a minute, since it keeps the library's default
// timeouts. It ends with status 0 only if each request was handled, and no tenant ran in two processes at once.
//
//	go run ./examples/spread
//
// Where to read: tenants.go is what an application does with the library. worker.go opens the node, director.go starts and
// kills the processes, requests.go sends them events, and history.go checks what they have logged.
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
	"time"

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
	if err := d.await(ctx, len(tenants)); err != nil {
		return err
	}

	d.tell("SEND events of all tenants to worker 1. %s gets %d times as many as each other tenant.", hotTenant, hotFactor)
	d.explain("The workers measure the loads, and move tenants once an imbalance has lasted for 25 s.")
	d.traffic = time.Tick(200 * time.Millisecond)
	if err := d.await(ctx, 2); err != nil { // the loads are then 6, 5 and 5
		return err
	}
	d.traffic = nil

	owner := d.history.owner(hotTenant)
	d.tell("KILL worker %d (SIGKILL).", owner)
	d.explain("Its tenants move when its locks expire, within about 10 s.")
	d.kill(owner)
	if err := d.await(ctx, len(tenants)); err != nil {
		return err
	}

	if err := d.history.audit(); err != nil {
		return err
	}
	fmt.Fprintln(out, "The check HOLDS: no tenant ran in two processes at once, and each move raised its fencing token.")
	return nil
}
