package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/harm"
	"github.com/quorumlock/quorumlock/remote"
)

const (
	electionTimeout = 400 * time.Millisecond
	sessionTTL      = 2 * time.Second

	// lockClients and setClients are how many of each a worker has.
	lockClients = 2
	setClients  = 2
	// serviceClients is how many share a worker's session of the lock service.
	serviceClients = 2
	// probeTimeout bounds a try of the probe for each group, and so what recovery times are
	// exact to.
	probeTimeout = 300 * time.Millisecond
	probeEvery   = 50 * time.Millisecond
	// probesPerGroup is how many names the probe takes for each of several groups: so many
	// that each group has some.
	probesPerGroup = 7
	// maxGroups is what probesPerGroup allows for: an acquisition has 64 names at most.
	maxGroups = 9
)

// A worker is one process, with a replica or without one, and callers.
type worker struct {
	cfg   workerConfig
	node  *quorumlock.Node
	store storeClient
	ops   atomic.Uint64
	lines sink
	keeps atomic.Bool // its clients hold each lock for longer than a lease

	leaving atomic.Bool // it shuts down once its calls have ended
	told    standing    // the last that its watching goroutine has reported

	computing atomic.Uint64 // busy goroutines end when it changes

	mu  sync.Mutex // guards out
	out *json.Encoder
}

// A sink is where log lines go. Each Write waits while the gate is held.
type sink struct{ gate sync.Mutex }

func (s *sink) Write(line []byte) (int, error) {
	s.gate.Lock()
	defer s.gate.Unlock()
	return os.Stderr.Write(line)
}

// workerMain is the main function of a worker's process.
func workerMain() int {
	in := json.NewDecoder(os.Stdin)
	w := &worker{out: json.NewEncoder(os.Stdout)}
	if err := in.Decode(&w.cfg); err != nil {
		fmt.Fprintln(os.Stderr, "worker: no configuration:", err)
		return exitUsage
	}
	if w.cfg.Rate != 0 {
		if err := harm.SetClockRate(w.cfg.Rate); err != nil {
			w.tell(report{What: reportBroken, Text: err.Error()})
			return exitFailed
		}
	}
	ctx, end := context.WithCancel(context.Background())
	defer end()
	go func() {
		for o := (order{}); in.Decode(&o) == nil; o = (order{}) { // else a field that is left out would keep its last value
			if o.Do == orderEnd || o.Do == orderShutDown {
				w.leaving.Store(o.Do == orderShutDown)
				end()
				continue
			}
			if err := w.suffer(o); err != nil {
				w.tell(report{What: reportBroken, Text: fmt.Sprintf("%s: %v", o.Do, err)})
				os.Exit(exitFailed)
			}
		}
		os.Exit(exitOK) // the director is gone, or wants no more
	}()
	if err := w.run(ctx); err != nil {
		w.tell(report{What: reportBroken, Text: err.Error()})
		return exitFailed
	}
	if w.leaving.Load() {
		return w.shutDown()
	}
	w.tell(report{What: reportIdle})
	select {} // until the director has heard it from all
}

// suffer does to this process what the director orders.
func (w *worker) suffer(o order) error {
	switch o.Do {
	case orderFailFsync:
		return harm.FailFsync()
	case orderBlockLog:
		w.lines.gate.Lock()
		return nil
	case orderFreeLog:
		w.lines.gate.Unlock()
		return nil
	case orderCompute:
		w.compute(o.Goroutines)
		return nil
	case orderRate:
		w.keeps.Store(o.Keep)
		return harm.SetClockRate(o.Rate)
	}
	return errors.New("no such order")
}

func (w *worker) tell(r report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.out.Encode(r) // an error means that the director is gone, which is seen elsewhere
}

// wrong reports a violation that this worker has seen for itself.
func (w *worker) wrong(format string, args ...any) {
	w.tell(report{What: reportWrong, Text: fmt.Sprintf(format, args...)})
}

func (w *worker) now() int64 { return machineTime() - w.cfg.Begin }

// run opens the replica, or connects, and lets the clients call until ctx ends.
func (w *worker) run(ctx context.Context) error {
	level := slog.LevelWarn
	if w.cfg.Verbose {
		level = slog.LevelInfo
	}
	log := slog.New(slog.NewTextHandler(&w.lines, &slog.HandlerOptions{Level: level})).With("worker", w.cfg.ID, "life", w.cfg.Life)
	var err error
	owner := fmt.Sprintf("%d.%d", w.cfg.ID, w.cfg.Life)
	if w.cfg.Dir == "" {
		o := remote.Options{Owner: owner, SessionTTL: sessionTTL, Logger: log}
		for _, address := range w.cfg.Web {
			o.Replicas = append(o.Replicas, "http://"+address)
		}
		w.node, err = remote.Connect(ctx, o)
	} else {
		err = w.open(quorumlock.Options{
			Address: w.cfg.Members[w.cfg.ID], Dir: w.cfg.Dir,
			Cluster: "torture", Groups: w.cfg.Groups, Owner: owner, AllowPlaintext: true, // only the workers are on their network
			SessionTTL: sessionTTL, ElectionTimeout: w.cfg.ElectionTimeout, Logger: log,
			OnFatal: func(err error) { log.Error("fatal", "err", err) },
		})
		if err == nil && w.cfg.Instances == 0 {
			err = w.serve()
		}
	}
	if err != nil {
		return err
	}
	w.store = dialStore(w.cfg.Store)
	var clients sync.WaitGroup
	clients.Go(func() { w.probe(ctx) })
	for i := range uint64(lockClients + setClients) {
		c := w.newClient(i)
		if i < lockClients {
			clients.Go(func() { c.locks(ctx) })
		} else {
			clients.Go(func() { c.sets(ctx, []lockKind{lockSetKind, fencedSetKind}[i%2]) })
		}
	}
	if w.cfg.Instances > 0 {
		clients.Go(func() { w.claimRuns(ctx) })
	} else {
		clients.Go(func() { w.useService(ctx) })
	}
	clients.Wait()
	return nil // the node lives on: the others may still need it
}

// newClient returns the worker's client number i.
func (w *worker) newClient(i uint64) *client {
	rng := rand.New(rand.NewPCG(w.cfg.Seed, w.cfg.ID<<32|uint64(w.cfg.Life)<<8|i))
	return &client{w: w, rng: rng, calls: make(map[string]int)}
}

// serve serves clients through the replica.
func (w *worker) serve() error {
	l, err := net.Listen("tcp", w.cfg.Web[w.cfg.ID])
	if err != nil {
		return err
	}
	allowAll := func(context.Context, remote.Access) error { return nil } // only the workers are on their network
	server := &http.Server{Handler: remote.NewHandler(w.node, remote.HandlerOptions{Authorize: allowAll}), Protocols: remote.Protocols()}
	go func() { w.tell(report{What: reportBroken, Text: server.Serve(l).Error()}) }()
	return nil
}

// probe takes locks that nobody else wants, again and again, to show when this worker
// can be granted a lock of every group.
func (w *worker) probe(ctx context.Context) {
	names := probeNames(w.cfg.ID, w.cfg.Groups)
	timeout := probeTimeout
	if w.cfg.Instances > 0 {
		timeout = instanceElectionTimeout // their other timeouts are longer too
	}
	for ctx.Err() == nil {
		at := w.now()
		try, cancel := context.WithTimeout(ctx, time.Duration(w.cfg.Groups)*timeout)
		hold, err := w.node.AcquireAll(try, names)
		cancel()
		if err == nil {
			r := report{What: reportProbe, At: at, Leaders: w.leaders()}
			for _, name := range names {
				r.Tokens = append(r.Tokens, hold.TokenFor(name))
			}
			w.tell(r)
			_ = hold.Release(ctx) // if not now, then in the background
			// Many instances probe less often, but not after a failure, which would add to the time of recovery.
			pause(ctx, time.Duration(w.cfg.Instances)*probeEvery)
		}
		pause(ctx, probeEvery)
	}
}

// leaders are those of the groups, as far as this worker knows.
func (w *worker) leaders() (ids []uint64) {
	for _, g := range w.node.Status().Groups {
		ids = append(ids, g.Leader)
	}
	return ids
}

func probeName(worker uint64, i int) string { return fmt.Sprintf("probe/%d/%d", worker, i) }

func probeNames(worker uint64, groups int) (names []string) {
	n := 1
	if groups > 1 {
		n = groups * probesPerGroup
	}
	for i := range n {
		names = append(names, probeName(worker, i))
	}
	return names
}

// pause lets a time pass, or what is left until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
