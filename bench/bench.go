package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// A bench is one run: all jobs on all systems, on this machine.
type bench struct {
	plan     plan
	dir      string    // for all data, thrown away
	systems  []string  // to be measured, in the order of their turns
	jobs     []string  // to be run; empty for all
	profiles string    // directory for processor profiles; empty for none
	baseline *baseline // nil for none
	program  string    // that launch starts; empty for this one
	built    built
	progress io.Writer

	running map[string]*child
	about   map[string]string
	rows    rows
	missing []absence
}

// An absence is what could not be measured, and why.
type absence struct {
	Job    string `json:"job,omitempty"` // empty for all
	System string `json:"system"`
	Reason string `json:"reason"`
}

// A job measures one thing.
type job struct {
	name string
	run  func(b *bench, ctx context.Context)
	// shared says that it uses the processes that all such jobs share.
	shared bool
	about  string // what it measures, for -h
}

// jobs are in the order in which they run: those that share processes first.
var jobs = []job{
	{pairsJob, (*bench).pairs, true, "acquire and release pairs per second, from 1 to 8,000 callers, beside etcd and Redis"},
	{latencyJob, (*bench).latency, true, "latency of a single caller at the leader and at a follower, beside a round trip plus fsync"},
	{contendedJob, (*bench).contended, true, "hand-offs of one lock among 64 waiters"},
	{lingerJob, (*bench).linger, true, "pairs per second with Linger, when no name moves between processes"},
	{groupsJob, (*bench).groups, false, "throughput and idle cost of 1 to 64 Raft groups"},
	{listingJob, (*bench).listing, false, "time to read all locks: page by page on a replica, and at once on an instance and from a client"},
	{processesJob, (*bench).processes, false, "cost of an idle replica and of a lock; failover after the leader or a holder is killed"},
	{slotsJob, (*bench).slots, false, "idle cost and memory of the fast tier; the pause when a slot's owner shuts down"},
	{instancesJob, (*bench).instances, false, "callers in five processes with Discover, with Peers, and with one Redis; hand-offs among them; the cost of an idle instance"},
	{spreadJob, (*bench).spreadKeys, false, "election.Spread beside one Run for each key, on 3 and 30 pods: log entries, idle cost, memory and pauses; runs only if -job names it"},
	{spreadCostJob, (*bench).spreadCost, false, "CPU time and allocations for one key's restart and for one moved key, among 3,000 and 60,000 keys; runs only if -job names it"},
	{spreadLoadJob, (*bench).spreadLoad, false, "how well and how soon a spread balances Zipf loads of 300 and 30,000 keys, and what Progress costs; runs only if -job names it"},
	{routerJob, (*bench).routeRequests, false, "a forwarded request beside a plain ReverseProxy, and a local one beside the handler, among 300 and 100,000 keys; runs only if -job names it"},
	{cronJob, (*bench).cron, false, "log entries for one run of election.Cron, on 3 and 30 pods"},
	{thinJob, (*bench).thin, false, "one caller in Python and one in Node, beside redis-py; needs node, redis-server and python3-redis"},
	{healingJob, (*bench).healing, false, "time until replicas that lost their disks vote again"},
	{serviceJob, (*bench).service, false, "1,200 clients that hold two million locks: idle, at rising rates, overloaded, and while replicas are killed"},
	{mixJob, (*bench).mix, false, "only the rising rates of service, in shorter offers, for tuning; left out if service runs"},
	{holdJob, (*bench).hold, false, "CPU cost of 1,200 idle clients with 24 strict locks each, and then with 24 fast ones too; what they lose when the owner of the fast tier shuts down"},
	{holdManyJob, (*bench).holdMany, false, "idle clients keep two million locks, of which 70 % are fast"},
	{coldJob, (*bench).cold, false, "clients that all begin to use the fast tier at once, as after a deploy"},
	{surgeJob, (*bench).surge, false, "300 clients that offer two and six times the peak rate"},
	{burstJob, (*bench).burst, false, "1,200 clients in 60 processes overload the machine: from a cold start, while more connect (also with priority for the replicas), and while the leader or the owner of the fast tier dies"},
	{zonesJob, (*bench).zones, false, "acquire latency with a round trip of 10 ms between the replicas"},
	{busyJob, (*bench).busy, false, "recovery when the leader is starved of CPU or its disk is slow; how much starvation a holder survives"},
}

func (b *bench) wants(name string) bool {
	if name == mixJob && b.wants(serviceJob) {
		return false // it is a part of that
	}
	return len(b.jobs) == 0 || slices.Contains(b.jobs, name)
}

// run runs all jobs. What cannot be measured is noted among the missing.
func (b *bench) run(ctx context.Context) {
	b.running, b.about = make(map[string]*child), make(map[string]string)
	ctx, cancel := context.WithTimeoutCause(ctx, b.plan.limit, fmt.Errorf("no time left of %s", b.plan.limit))
	defer cancel()
	defer b.stopSystems()
	if slices.ContainsFunc(jobs, func(j job) bool { return j.shared && b.wants(j.name) }) {
		b.startSystems(ctx)
	}
	for _, j := range jobs {
		if !b.wants(j.name) {
			continue
		}
		if !j.shared {
			b.stopSystems() // an idle cluster is not quite idle
		}
		began := time.Now()
		if ctx.Err() != nil {
			b.miss(j.name, "all", context.Cause(ctx))
			continue
		}
		fmt.Fprintf(b.progress, "%s ...", j.name)
		j.run(b, ctx)
		fmt.Fprintf(b.progress, " %.1f s\n", time.Since(began).Seconds())
	}
	if b.baseline != nil && b.has(quorumlockName) && ctx.Err() == nil {
		b.stopSystems()
		b.compareWithBaseline(ctx)
	}
}

// startSystems starts every system in a process of its own.
func (b *bench) startSystems(ctx context.Context) {
	type started struct {
		name string
		c    *child
		err  error
	}
	all := make(chan started, len(b.systems))
	for _, name := range b.systems {
		go func() {
			c, err := b.launch(ctx, name, name, order{})
			all <- started{name, c, err}
		}()
	}
	for range b.systems {
		s := <-all
		if s.err != nil {
			b.miss("", s.name, s.err)
			continue
		}
		b.running[s.name] = s.c
	}
}

// aboutMu guards about while systems start at once.
var aboutMu sync.Mutex

// launch starts a system in a process of its own, as o says, with its data under that
// name.
func (b *bench) launch(ctx context.Context, system, name string, o order) (*child, error) {
	dir := filepath.Join(b.dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	o.Do, o.System, o.Dir = "start", system, dir
	c, err := startChild(cmp.Or(b.program, program), filepath.Join(b.dir, name+".log"))
	if err != nil {
		return nil, err
	}
	r, err := c.ask(ctx, o)
	if err != nil {
		c.end()
		return nil, err
	}
	aboutMu.Lock()
	defer aboutMu.Unlock()
	b.about[system] = r.Text
	return c, nil
}

func (b *bench) stopSystems() {
	var ends sync.WaitGroup
	for _, c := range b.running {
		ends.Go(c.end)
	}
	ends.Wait()
	clear(b.running)
}

// stopSystem ends a system, if it runs.
func (b *bench) stopSystem(name string) {
	if c := b.running[name]; c != nil {
		c.end()
		delete(b.running, name)
	}
}

// has tells whether a system is to be measured.
func (b *bench) has(system string) bool { return slices.Contains(b.systems, system) }

// turn gives one system its turn, and notes what it measured.
func (b *bench) turn(ctx context.Context, r row, o order) {
	c := b.running[r.System]
	if c == nil {
		return // noted when it did not start
	}
	if b.profiles != "" && r.System == quorumlockName {
		o.Profile = filepath.Join(b.profiles, fmt.Sprintf("%s-%s-%d.pprof", r.Job, o.Where, r.Callers))
	}
	got, err := c.ask(ctx, o)
	r.Values = got.Values
	b.note(r, err)
	if err != nil && (ctx.Err() != nil || c.Exited()) {
		c.end() // it may still be busy, or it is dead: there is nothing more to ask it
		delete(b.running, r.System)
		b.miss("", r.System, errors.New("ended after the failure above"))
	}
}

// profileNamed returns the path of a processor profile, or "" if none is wanted.
func (b *bench) profileNamed(parts ...string) string {
	if b.profiles == "" {
		return ""
	}
	return filepath.Join(b.profiles, strings.ReplaceAll(strings.Join(parts, "-"), " ", "-")+".pprof")
}

// note adds a row, or says why it is missing.
func (b *bench) note(r row, err error) {
	if err != nil {
		b.miss(r.Job, r.System, err)
		return
	}
	b.rows.add(r)
}

func (b *bench) miss(job, system string, reason error) {
	b.missing = append(b.missing, absence{job, system, reason.Error()})
}
