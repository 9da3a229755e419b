// Gateway shows processes that lock without being replicas: three workers in Go and one in Python, which speaks JSON to
// a front door in a process of its own. Each adds to a ledger that they share. Meanwhile the front door is killed and
// started again, and every replica is restarted. At the end, no entry is missing.
//
//	go run ./examples/gateway
package main

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/ports"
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

// add reads the last entry of the ledger and writes the next one. Two at once would lose one.
func add(ledger string, token fencing.Token, name string) error {
	entries, err := read(ledger)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(ledger, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, entries[len(entries)-1].balance+1, token, name)
	return err
}

type entry struct {
	balance int
	token   fencing.Token
	name    string
}

func read(ledger string) (entries []entry, err error) {
	file, err := os.Open(ledger)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var e entry
		if _, err := fmt.Sscan(lines.Text(), &e.balance, (*uint64)(&e.token), &e.name); err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// audit checks that no entry is missing, and that tokens have grown.
func audit(ledger string, out io.Writer) error {
	entries, err := read(ledger)
	if err != nil {
		return err
	}
	byName := map[string]int{}
	for i, e := range entries {
		if e.balance != i || i > 0 && e.token <= entries[i-1].token {
			return fmt.Errorf("entry %d is %+v, after %+v", i, e, entries[max(i-1, 0)])
		}
		byName[e.name]++
	}
	if want := 4*rounds + 1; len(entries) != want {
		return fmt.Errorf("%d entries, not %d: %v", len(entries), want, byName)
	}
	fmt.Fprintf(out, "the ledger has %d entries of four workers, and none is missing\n", len(entries)-1)
	return nil
}

// A cluster is five replicas in this process, each with a server for clients.
type cluster struct {
	addresses map[uint64]string
	urls      []string
	all       []*replica
}

type replica struct {
	options quorumlock.Options
	address string // of its server
	node    *quorumlock.Node
	server  *http.Server
}

func open(dir string) (*cluster, error) {
	c := new(cluster)
	var err error
	if c.addresses, err = ports.Members(2*replicas + 1); err != nil {
		return c, err
	}
	var peers []string
	for id := uint64(1); id <= replicas; id++ {
		peers = append(peers, c.addresses[id])
		c.urls = append(c.urls, "http://"+c.addresses[id+replicas])
	}
	for id := uint64(1); id <= replicas; id++ {
		r := &replica{address: c.addresses[id+replicas], options: quorumlock.Options{
			Address: c.addresses[id], Peers: peers, Dir: filepath.Join(dir, fmt.Sprint("replica-", id))}}
		if err := r.open(); err != nil {
			return c, err
		}
		c.all = append(c.all, r)
	}
	return c, nil
}

func (c *cluster) close() {
	for _, r := range c.all {
		_ = r.server.Close()
		_ = r.node.Close()
	}
}

func (r *replica) open() (err error) {
	if r.node, err = quorumlock.Open(r.options); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		return errors.Join(err, r.node.Close())
	}
	r.server = &http.Server{Handler: remote.NewHandler(r.node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
	go r.server.Serve(listener)
	return nil
}

func (r *replica) restart(ctx context.Context) error {
	if err := errors.Join(r.node.Shutdown(ctx), r.server.Close()); err != nil {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	return r.node.Ready(ctx)
}
