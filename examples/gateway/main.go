// Gateway shows processes that lock without being replicas: three workers in Go and one in Python, which speaks JSON to
// a front door in a process of its own. Each adds to a ledger that they share. Meanwhile the front door is killed and
// started again, and every replica is restarted. At the end, no entry is missing.
//
//	go run ./examples/gateway
package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/remote"
)

const (
	replicas = 5
	rounds   = 100 // of each worker
	roleEnv  = "GATEWAY_ROLE"
)

//go:embed worker.py
var worker string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := run(ctx, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "gateway:", err)
		os.Exit(1)
	}
}

// run plays one part: that of the process that starts the others, unless its environment names another.
func run(ctx context.Context, out io.Writer) error {
	switch os.Getenv(roleEnv) {
	case "door":
		return door(os.Args[1], os.Args[2:])
	case "worker":
		return work(ctx, os.Args[1], os.Args[2], os.Args[3:])
	}
	dir, err := os.MkdirTemp("", "gateway")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return direct(ctx, dir, out)
}

// direct runs the replicas and starts all else.
func direct(ctx context.Context, dir string, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the processes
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

	ledger := filepath.Join(dir, "ledger")
	if err := os.WriteFile(ledger, []byte("0 0 nobody\n"), 0o600); err != nil {
		return err
	}
	doorAt := c.addresses[2*replicas+1]
	door, err := start(ctx, "door", append([]string{doorAt}, c.urls...)...)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "a front door serves http://"+doorAt)
	var workers errgroup.Group
	for i := range 3 {
		p, err := start(ctx, "worker", append([]string{fmt.Sprint("go-", i+1), ledger}, c.urls...)...)
		if err != nil {
			return err
		}
		workers.Go(p.Wait)
	}
	python := exec.CommandContext(ctx, "python3", "-c", worker, "http://"+doorAt+"/quorumlock.v1.LockService", ledger, strconv.Itoa(rounds))
	python.Stderr = os.Stderr
	if err := python.Start(); err != nil {
		return fmt.Errorf("the worker in Python: %w", err)
	}
	workers.Go(python.Wait)

	for id, r := range c.all {
		if err := r.restart(ctx); err != nil {
			return err
		}
		fmt.Fprintf(out, "replica %d was restarted\n", id+1)
		if id == replicas/2 {
			_ = door.Process.Kill()
			_ = door.Wait()
			if _, err := start(ctx, "door", append([]string{doorAt}, c.urls...)...); err != nil {
				return err
			}
			fmt.Fprintln(out, "the front door was killed, and started again")
		}
	}
	if err := workers.Wait(); err != nil {
		return fmt.Errorf("a worker: %w", err)
	}
	return audit(ledger, out)
}

// start starts this program in another role. It ends with ctx, or when this process does.
func start(ctx context.Context, role string, args ...string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	cmd.Stderr = os.Stderr
	if _, err := cmd.StdinPipe(); err != nil { // it is closed with this process
		return nil, err
	}
	return cmd, cmd.Start()
}

// door serves the front door until the process that started it ends.
func door(address string, replicas []string) error {
	handler, err := remote.NewProxy(replicas, nil)
	if err != nil {
		return err
	}
	server := &http.Server{Addr: address, Handler: handler, Protocols: remote.Protocols()}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		_ = server.Close()
	}()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// work adds to the ledger, as a client of the replicas.
func work(ctx context.Context, name, ledger string, replicas []string) error {
	client, err := remote.Connect(ctx, remote.Options{Replicas: replicas, Owner: name})
	if err != nil {
		return err
	}
	defer client.Shutdown(ctx)
	for range rounds {
		err := client.Do(ctx, "ledger", func(_ context.Context, token fencing.Token) error { return add(ledger, token, name) })
		if err != nil {
			return err
		}
	}
	return nil
}
