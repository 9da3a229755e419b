package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
)

const tenantPrefix = "tenants/"

// A podSystem is one pod of an application that runs a function for each tenant. The function only records its term.
type podSystem struct {
	node      *quorumlock.Node
	terminate func() error // as SIGTERM does; it returns when the node has shut down

	mu      sync.Mutex
	leading int
	changes []termChange // since the last report
}

// startPod starts the work at once, as an application does. It does not wait for a quorum.
func startPod(o order) (system, error) {
	// The temporary directory must be removed with the files of the run.
	tmp := filepath.Join(o.Dir, fmt.Sprint(o.ID))
	if err := errors.Join(os.Mkdir(tmp, 0o700), os.Setenv("TMPDIR", tmp)); err != nil {
		return nil, err
	}
	node, err := quorumlock.Open(quorumlock.Options{Address: o.Members[o.ID], Cluster: "bench",
		Discover: func(context.Context) ([]string, error) {
			list, err := os.ReadFile(filepath.Join(o.Dir, listFile))
			return strings.Fields(string(list)), err
		}})
	if err != nil {
		return nil, err
	}
	node.Stats() // the first call starts the counting
	p := &podSystem{node: node}
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() {
		err := app.Serve(ctx, node, nil, p.jobs(o)...)
		if ctx.Err() == nil { // the parent learns of it from the exit, and shows the message
			fmt.Fprintln(os.Stderr, "the pod stopped by itself:", err)
			os.Exit(exitFailed)
		}
		served <- err
	}()
	p.terminate = func() error {
		cancel()
		return <-served
	}
	return p, nil
}

func (p *podSystem) jobs(o order) (jobs []func(context.Context) error) {
	keys := o.Locks
	switch o.System {
	case cronName:
		return p.cronJobs(o.For)
	case spreadName:
		list := func(context.Context) ([]string, error) { return tenants(keys), nil }
		jobs = append(jobs, func(ctx context.Context) error { return election.Spread(ctx, p.node, tenantPrefix, list, p.lead) })
	case runsName:
		for _, key := range tenants(keys) {
			lead := func(ctx context.Context, term *election.Term) error { return p.lead(ctx, key, term) }
			jobs = append(jobs, func(ctx context.Context) error { return election.Run(ctx, p.node, tenantPrefix+key, lead) })
		}
	}
	return jobs
}

// tenants makes new strings in each call, as a query of a database does.
func tenants(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("tenant-%06d", i)
	}
	return keys
}

func (p *podSystem) lead(ctx context.Context, key string, _ *election.Term) error {
	p.record(key, true /* began */)
	<-ctx.Done()
	p.record(key, false /* began */)
	return nil
}

func (p *podSystem) record(key string, began bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changes = append(p.changes, termChange{Key: key, Began: began, At: time.Now()})
	if began {
		p.leading++
	} else {
		p.leading--
	}
}

func (p *podSystem) about() string { return "one pod with Discover and default options" }
func (p *podSystem) stop()         {}

func (p *podSystem) lockers(context.Context, int, string, bool) ([]locker, error) {
	return nil, errors.New("a pod only runs elections")
}

// counters returns the index of the last log entry that the pod knows of, the commands that it has sent, its processor
// time and its role in Raft.
func (p *podSystem) counters() map[string]float64 {
	values := map[string]float64{"applied": 0, "commands": float64(p.node.Stats().Batches.Sum)}
	if spent, ok := processorTime(); ok {
		values["cpu_s"] = spent.Seconds()
	}
	status := p.node.Status()
	if len(status.Groups) == 0 {
		return values
	}
	values["applied"] = float64(status.Groups[0].Applied)
	if !status.Client {
		values["votes"] = 1
	}
	if !status.Client && status.Groups[0].Leader == status.ReplicaID {
		values["leads"] = 1
	}
	return values
}

func podReadyTurn(ctx context.Context, s system, _ order, _ map[string]float64) error {
	return s.(*podSystem).node.Ready(ctx)
}

func podLeadingTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	p := s.(*podSystem)
	p.mu.Lock()
	defer p.mu.Unlock()
	values["leading"] = float64(p.leading)
	return nil
}

func podIdleTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	p := s.(*podSystem)
	before := p.counters()
	began := time.Now()
	if percent, ok := restingPercent(ctx, o); ok {
		values["cpu_percent"] = percent
	}
	after := p.counters()
	values["entries_per_s"] = growth(before, after, "applied") / time.Since(began).Seconds()
	values["commands"] = growth(before, after, "commands")
	values["votes"] = after["votes"]
	values["leads"] = after["leads"]
	return ctx.Err()
}

// podReportTurn hands the recorded terms over, so that they do not count as the memory of the keys.
func podReportTurn(_ context.Context, s system, _ order, r *reply) error {
	p := s.(*podSystem)
	r.Values = p.counters()
	p.mu.Lock()
	defer p.mu.Unlock()
	r.Terms = p.changes
	p.changes = nil
	return nil
}

func podStopTurn(ctx context.Context, s system, o order, r *reply) error {
	if err := s.(*podSystem).terminate(); err != nil {
		return err
	}
	return podReportTurn(ctx, s, o, r)
}
