//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/crew"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
)

// The scenarios in thin_*_test.go run the clients for Python and Node against five replicas, each a process. Beside every
// scenario, both contend with a Go client, and the checker of the torture judges the one history of them all:
//
//	QUORUMLOCK_TEST_FOREIGN=1 go test -count=1 -run TestThinClients ./tests/torture
//
// The test cache does not notice a change in clients/, hence -count.

const (
	foreignVar = "QUORUMLOCK_TEST_FOREIGN"

	thinTTL = 6 * time.Second
	// quickElections are for scenarios in which a lease must outlast an election. The others have slowElections, since
	// the lease of a fast lock is only two to three election timeouts.
	quickElections = thinTTL / 15
	slowElections  = thinTTL / 6
	// patience only tells what is slow from what never comes.
	patience = 45 * time.Second

	// goWorker is the Go client in the history. The drivers have the numbers after it.
	goWorker = 1
)

// A setting is what differs between the rigs of the scenarios.
type setting struct {
	elections     time.Duration
	losesSessions bool
	duplicates    bool // a copy may overtake a Release, which a client cannot tell from a loss
}

// A rig is five replicas behind a proxy, and the clients of one scenario. Only the test's goroutine calls its methods.
type rig struct {
	setting
	t       *testing.T
	ctx     context.Context // ends if a process does
	abort   context.CancelCauseFunc
	dir     string
	begin   int64
	history *history
	ca      *testca.Authority

	members, web, secureWeb map[uint64]string
	crew                    map[uint64]*crew.Process
	answers                 map[uint64]chan replicaAnswer
	life                    int // of the cluster
	proxy                   *proxy

	drivers  uint64    // how many were started
	subjects []*driver // of each language: they do only what the scenario says
	loaders  []*driver // of each language: they contend with each other and with the Go client meanwhile
	goClient *worker
	stopLoad func()
}

// runScenario runs a scenario beside the load, and then judges the history of both.
func runScenario(t *testing.T, s setting, scenario func(*rig)) {
	if os.Getenv(foreignVar) == "" {
		t.Skipf("needs python3 and node: set %s=1", foreignVar)
	}
	if runtime.GOOS != "linux" {
		t.Skip("the drivers read CLOCK_MONOTONIC, which machineTime is only on Linux")
	}
	t.Parallel()           // the load is paced, and a scenario mostly waits for leases
	runtime.LockOSThread() // for crew.Start
	t.Cleanup(runtime.UnlockOSThread)
	r := &rig{setting: s, t: t, dir: t.TempDir(), begin: machineTime(), history: newHistory()}
	r.ctx, r.abort = context.WithCancelCause(t.Context())
	var err error
	r.ca, err = testca.New(thinCluster)
	r.must(err)
	r.members, r.web, r.secureWeb = r.addresses(), r.addresses(), r.addresses()
	r.startProxy()
	defer r.logLastExchanges() // before the cleanup kills the cluster, after which every request fails
	for _, language := range languages {
		r.subjects = append(r.subjects, r.startDriver(language, driverConfig{}))
		r.loaders = append(r.loaders, r.startDriver(language, driverConfig{Name: loadSuffix}))
	}
	t.Cleanup(r.killCluster)
	r.startCluster()
	r.connect()
	r.startLoad()
	r.awaitLoad()
	began := r.now()

	scenario(r)

	ended := r.now()
	r.awaitLoad()
	r.stopLoad()
	r.history.judgeBefore(math.MaxInt64)
	h := r.history.result()
	for _, wrong := range h.Wrong {
		t.Error(wrong)
	}
	t.Logf("from %v to %v; %d names, %d acquires: %d granted, %d of them to thin clients; %d refused",
		time.Duration(began).Round(time.Millisecond), time.Duration(ended).Round(time.Millisecond),
		h.Names, h.Asked, h.Granted, h.Service.Granted, h.Refused)
}

func (r *rig) now() int64 { return machineTime() - r.begin }

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// until waits for a condition.
func (r *rig) until(what string, ok func() bool) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	for !ok() {
		if ctx.Err() != nil {
			r.t.Fatalf("at %v, waiting until %s: %v", time.Duration(r.now()), what, context.Cause(ctx))
		}
		pause(ctx, 10*time.Millisecond)
	}
}

func (r *rig) addresses() map[uint64]string {
	all := make(map[uint64]string)
	for i, address := range testenv.FreeAddresses(r.t, replicas) {
		all[uint64(i+1)] = address
	}
	return all
}

// startCluster bootstraps a cluster on empty directories.
func (r *rig) startCluster() {
	cert, key, err := r.ca.Sign(testca.Hosts("127.0.0.1"))
	r.must(err)
	r.life++
	r.crew, r.answers = make(map[uint64]*crew.Process), make(map[uint64]chan replicaAnswer)
	for id := range r.members {
		dir := filepath.Join(r.dir, fmt.Sprintf("replica-%d.%d", id, r.life))
		cfg := replicaConfig{ID: id, Members: r.members, Dir: dir, Web: r.web[id], SecureWeb: r.secureWeb[id],
			ElectionTimeout: r.elections, CA: r.ca.PEM, Cert: cert, Key: key}
		answers := make(chan replicaAnswer, 1)
		p, err := crew.Start(crew.Worker{ID: id, Life: r.life, Env: replicaEnv, Log: dir + ".log", Config: cfg},
			func(a replicaAnswer) { answers <- a }, func(string) { close(answers) })
		r.must(err)
		r.crew[id], r.answers[id] = p, answers
	}
	for id := range r.members {
		r.order(id, replicaOrder{})
	}
}

func (r *rig) killCluster() {
	for id, p := range r.crew {
		if !p.Doomed && p.Exited() {
			r.t.Errorf("replica %d ended by itself; %s", id, p.LastWords())
		}
		p.Kill()
	}
	for _, p := range r.crew {
		r.must(p.WaitTimeout(patience))
	}
}

// order has a replica do something, and returns who leads as far as it knows.
func (r *rig) order(id uint64, o replicaOrder) (leader uint64) {
	r.t.Helper()
	r.must(r.crew[id].Tell(o))
	a, alive := <-r.answers[id]
	if !alive || a.Err != "" {
		r.t.Fatalf("replica %d, order %+v: %s; %s", id, o, a.Err, r.crew[id].LastWords())
	}
	return a.Leader
}

// reports takes what a worker in this process tells into the history.
type reports struct{ history *history }

func (w reports) Write(line []byte) (int, error) {
	var r report
	if err := json.Unmarshal(line, &r); err != nil {
		return 0, err
	}
	w.history.add(goWorker, 1, r.Event)
	return len(line), nil
}

// connect starts the Go client, which bypasses the proxy.
func (r *rig) connect() {
	o := remote.Options{Owner: "go", SessionTTL: thinTTL}
	for _, address := range r.web {
		o.Replicas = append(o.Replicas, "http://"+address)
	}
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	n, err := remote.Connect(ctx, o)
	r.must(err)
	r.t.Cleanup(func() { _ = n.Close() })
	r.goClient = &worker{cfg: workerConfig{ID: goWorker, Life: 1, Seed: testenv.Seed(r.t), Begin: r.begin},
		node: n, out: json.NewEncoder(reports{r.history})}
}

// A successor is the Go client waiting for a lock, which it gives back at once.
type successor struct {
	r    *rig
	name string
	done chan struct{}

	err       error
	token     fencing.Token
	grantedAt int64
}

func (r *rig) succeed(name string) *successor {
	s := &successor{r: r, name: name, done: make(chan struct{})}
	c, op := r.goClient.newClient(0), r.goClient.ops.Add(1)
	c.tell(event{Kind: eventAsk, Op: op, At: r.now(), Name: name})
	go func() {
		defer close(s.done)
		var hold *quorumlock.Hold
		if hold, s.err = c.w.node.Acquire(r.ctx, name); s.err != nil {
			return
		}
		s.token, s.grantedAt = hold.Token(), r.now()
		c.tell(event{Kind: eventGrant, Op: op, At: s.grantedAt, Token: s.token})
		alive, cancel := hold.Context(r.ctx)
		defer cancel()
		c.look(op, alive)
		c.giveBack(op, hold)
	}()
	return s
}

func (s *successor) await() *successor {
	s.r.t.Helper()
	s.r.until("the Go client has had "+s.name, func() bool { return testenv.IsClosed(s.done) })
	s.r.must(s.err)
	return s
}

// claims returns the names of the clients that hold a lock and that wait for it, as the Go client sees them.
func (r *rig) claims(name string) (holders, waiters []string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	lock, err := r.goClient.node.Describe(ctx, name)
	r.must(err)
	for _, h := range lock.Holders {
		holders = append(holders, h.Owner)
	}
	for _, w := range lock.Waiters {
		waiters = append(waiters, w.Owner)
	}
	return holders, waiters
}

// awaitQueue waits until exactly these clients wait for a lock, in this order.
func (r *rig) awaitQueue(name string, want ...string) {
	r.t.Helper()
	r.until(fmt.Sprintf("the waiters for %s are %v", name, want), func() bool {
		_, waiters := r.claims(name)
		return slices.Equal(waiters, want)
	})
}

func (r *rig) awaitFree(name string) {
	r.t.Helper()
	r.until(name+" is free", func() bool {
		holders, waiters := r.claims(name)
		return len(holders)+len(waiters) == 0
	})
}

// awaitRenewal waits until each client was sent the answer to a KeepAlive that arrives from now on.
func (r *rig) awaitRenewal(clients ...*driver) {
	r.t.Helper()
	since := r.now()
	for _, d := range clients {
		r.until(d.name+" renews its session", func() bool { return served(r.proxy.seen(d.name, "KeepAlive", ""), since) > 0 })
	}
}

// other returns the subject in the other language.
func (r *rig) other(d *driver) *driver { return r.subjects[1-slices.Index(r.subjects, d)] }

// tiers are the prefixes of strict and of fast names.
var tiers = []string{"", fastTier}

const fastTier = quorumlock.FastPrefix

// own returns a name that only one scenario step of this client uses. The checker demands growing tokens of it.
func (d *driver) own(tier, step string) string {
	return fmt.Sprintf("%s%s/%s/%s", tier, fencedKind, step, d.name)
}
