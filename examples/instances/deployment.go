package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

const (
	maxVoters = 5
	// waitLimit bounds each wait for the instances. New ones may wait a minute for their votes.
	waitLimit = 2 * time.Minute
)

// errStuck means that the instances did not get to the expected state within waitLimit.
var errStuck = fmt.Errorf("not within %v", waitLimit)

// A pod is the parent's view of an instance.
type pod struct {
	*crew.Process
	address string
}

// A deployment does what Kubernetes would: it starts and stops instances, each at a new address and with an empty
// directory, and lists them. One goroutine, locked to its thread, calls its methods.
type deployment struct {
	dir     string
	verbose bool
	history *history
	server  *http.Server
	url     string
	pods    []*pod // those that should be running, oldest first
	started []*pod

	mu       sync.Mutex        // guards what follows
	listed   []string          // each address from before its process starts until it has ended
	cacheFor time.Duration     // how long an answer is reused
	cached   []string          // the last answer
	cachedAt time.Time         // when it was true
	status   map[uint64]report // the latest of each instance
}

func newDeployment(dir string, verbose bool) (*deployment, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	d := &deployment{dir: dir, verbose: verbose, history: newHistory(), url: "http://" + l.Addr().String(), status: make(map[uint64]report)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /list", d.serveList)
	mux.Handle("POST /write", &store{history: d.history})
	d.server = &http.Server{Handler: mux, ReadHeaderTimeout: waitLimit}
	go d.server.Serve(l) // until close
	return d, nil
}

// close kills the instances that are left.
func (d *deployment) close() {
	for _, p := range d.started {
		p.KillAndWait()
	}
	_ = d.server.Close() // no client is left
}

func (d *deployment) serveList(w http.ResponseWriter, _ *http.Request) {
	d.mu.Lock()
	if time.Since(d.cachedAt) >= d.cacheFor {
		d.cached, d.cachedAt = slices.Clone(d.listed), time.Now()
	}
	answer := d.cached
	d.mu.Unlock()
	_ = json.NewEncoder(w).Encode(answer) // the instance asks again
}

func (d *deployment) cacheList(ttl time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cacheFor = ttl
}

// start adds n instances.
func (d *deployment) start(n int) error {
	addresses, err := ports.Members(n)
	if err != nil {
		return err
	}
	for _, address := range addresses {
		d.mu.Lock()
		d.listed = append(d.listed, address)
		d.mu.Unlock()
		id := uint64(len(d.started) + 1)
		dir := filepath.Join(d.dir, fmt.Sprintf("instance-%d", id))
		worker := crew.Worker{ID: id, Env: instanceEnv, Log: dir + ".log", Echo: d.verbose,
			Config: config{ID: id, Address: address, Dir: dir, Parent: d.url, Verbose: d.verbose}}
		process, err := crew.Start(worker, func(r report) { d.hear(id, r) }, func(string) { d.unlist(address) })
		if err != nil {
			return err
		}
		p := &pod{process, address}
		d.pods, d.started = append(d.pods, p), append(d.started, p)
	}
	return nil
}

func (d *deployment) unlist(address string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.listed = slices.DeleteFunc(d.listed, func(a string) bool { return a == address })
}

func (d *deployment) hear(id uint64, r report) {
	if !r.Ran.IsZero() {
		d.history.addRun(jobRun{id, r.Ran})
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.status[id] = r
}

func (d *deployment) statusOf(p *pod) report {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.status[p.ID]
}

// stop shuts instances down, all at once, and waits until they have ended.
func (d *deployment) stop(ctx context.Context, pods ...*pod) error {
	if err := d.end(ctx, pods, func(p *pod) { _ = p.Stdin.Close() }); err != nil { // Close fails only if p has ended
		return err
	}
	var errs []error
	for _, p := range pods {
		if err := p.Wait(); err != nil {
			errs = append(errs, fmt.Errorf("the shutdown of instance %d: %w; %s", p.ID, err, p.LastWords()))
		}
	}
	return errors.Join(errs...)
}

// kill is stop with SIGKILL.
func (d *deployment) kill(ctx context.Context, pods ...*pod) error {
	return d.end(ctx, pods, (*pod).Kill)
}

func (d *deployment) end(ctx context.Context, pods []*pod, signal func(*pod)) error {
	d.pods = slices.DeleteFunc(slices.Clone(d.pods), func(p *pod) bool { return slices.Contains(pods, p) })
	for _, p := range pods {
		d.history.addStop(p.ID, time.Now())
		signal(p)
	}
	return d.await(ctx, "the instances end", func() bool {
		return !slices.ContainsFunc(pods, func(p *pod) bool { return !p.Exited() })
	})
}

// await waits until done returns true. It fails early if an instance ends by itself.
func (d *deployment) await(ctx context.Context, what string, done func() bool) error {
	for deadline := time.Now().Add(waitLimit); !done(); {
		for _, p := range d.pods {
			if p.Exited() {
				return fmt.Errorf("instance %d ended by itself; %s", p.ID, p.LastWords())
			}
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: %w", what, errStuck)
		}
		if !sleep(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// voters returns the instances that host a voter.
func (d *deployment) voters() []*pod {
	return slices.DeleteFunc(slices.Clone(d.pods), func(p *pod) bool { return !d.statusOf(p).Hosts })
}

// settledSince reports whether every instance has reached a quorum after t, and all know the same cluster with the
// largest odd number of running voters.
func (d *deployment) settledSince(t time.Time) bool {
	var voters []string
	for _, p := range d.voters() {
		voters = append(voters, p.address)
	}
	slices.Sort(voters)
	return len(voters) == min((len(d.pods)-1)|1, maxVoters) && !slices.ContainsFunc(d.pods, func(p *pod) bool {
		s := d.statusOf(p)
		return !s.Reached.After(t) || !slices.Equal(s.Voters, voters) || s.Cluster != d.statusOf(d.pods[0]).Cluster
	})
}

// awaitResumption waits until the cluster has settled, and then until all work goes on. The order matters: a holder
// keeps writing for the rest of its lease even if its cluster is gone.
func (d *deployment) awaitResumption(ctx context.Context) error {
	if len(d.pods) == 0 {
		return nil
	}
	changed := time.Now()
	if err := d.await(ctx, "all instances agree on the voters", func() bool { return d.settledSince(changed) }); err != nil {
		return err
	}
	var ids []uint64
	for _, p := range d.pods {
		ids = append(ids, p.ID)
	}
	settled := time.Now()
	return d.await(ctx, "all jobs go on", func() bool { return d.history.workedSince(settled, ids) })
}
