package gatewaytest

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"
)

const (
	replicas = 5
	rounds   = 15 // entries that each worker adds, at least, before and after each fault
	roleEnv  = "GATEWAY_ROLE"
)

// playRole is the main function of a process that a test has started.
func playRole() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "gateway:", err)
		os.Exit(1)
	}
}

// run plays one part: that of the director, which starts the others, unless its environment names another.
func run(ctx context.Context, out io.Writer) error {
	switch os.Getenv(roleEnv) {
	case "door":
		return door(untilInputEnds(ctx), os.Args[1], os.Args[2:])
	case "worker":
		return work(untilInputEnds(ctx), out, os.Args[1], os.Args[2], os.Args[3:])
	}
	if err := checkInterpreters(ctx); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "gateway")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := layOutScripts(dir); err != nil {
		return err
	}
	return direct(ctx, dir, out)
}

// direct runs the replicas and starts all else.
func direct(ctx context.Context, dir string, out io.Writer) error {
	c, err := open(dir)
	defer c.close()
	if err != nil {
		return err
	}
	for _, r := range c.all {
		if err := r.node.Ready(ctx); err != nil {
			return err
		}
	}
	fmt.Fprintln(out, "five replicas serve", strings.Join(c.urls, " "))

	doorAt := c.addresses[2*replicas+1]
	door, err := startDoor(doorAt, c.urls)
	if err != nil {
		return err
	}
	defer func() { door.KillAndWait() }()
	fmt.Fprintln(out, "a front door serves http://"+doorAt)

	ledger := filepath.Join(dir, "ledger")
	if err := os.WriteFile(ledger, []byte("0 0 nobody 0\n"), 0o600); err != nil {
		return err
	}
	workers, err := startWorkers(dir, ledger, "http://"+doorAt, c.urls)
	defer workers.kill()
	if err != nil {
		return err
	}
	// A restart takes less time than an interpreter needs to start, so the faults wait for the workers.
	if err := workers.awaitEntries(ctx, rounds); err != nil {
		return err
	}
	fmt.Fprintln(out, "five workers add to the ledger")
	for id, r := range c.all {
		if err := r.restart(ctx); err != nil {
			return err
		}
		if err := workers.awaitEntries(ctx, rounds); err != nil {
			return err
		}
		fmt.Fprintf(out, "replica %d was restarted, and every worker went on\n", id+1)
		if id == replicas/2 {
			door.KillAndWait()
			next, err := startDoor(doorAt, c.urls)
			if err != nil {
				return err
			}
			door = next
			if err := workers.awaitEntries(ctx, rounds); err != nil {
				return err
			}
			fmt.Fprintln(out, "the front door was killed and started again, and every worker went on")
		}
	}
	reported, err := workers.finish(ctx)
	if err != nil {
		return err
	}
	return audit(ledger, reported, out)
}
