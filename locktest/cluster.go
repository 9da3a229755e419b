package locktest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

const (
	// DefaultElectionTimeout and DefaultSessionTTL are used unless Config.Options overrides them. They are shorter than
	// the production defaults, to keep tests fast.
	DefaultElectionTimeout = 300 * time.Millisecond
	DefaultSessionTTL      = 3 * time.Second

	readyTimeout = 30 * time.Second
)

// Config configures a cluster. The zero value is five replicas.
type Config struct {
	// Replicas is the number of replicas. Default: 5.
	Replicas int
	// Options, if set, is called before each start of a replica and may change its options. It must not change IDs,
	// addresses or directories.
	Options func(o *quorumlock.Options)
	// Seed is the random seed for Drop, Duplicate and Delay. The order of messages still varies between runs. Default:
	// a random seed, which New logs.
	Seed uint64
}

// A Cluster is a cluster of replicas in this process, numbered from 1. It is safe for
// concurrent use.
type Cluster struct {
	peerNetwork *lab.Network     // simulated network between the replicas
	hosts       map[uint64]*host // the simulated hardware of each replica, by replica ID
	dir         string

	clientLinks *lab.Links    // simulated connections between clients (nodes without a replica) and replicas
	clientCount atomic.Uint64 // number of clients ever created, for their default owner names

	mu              sync.Mutex
	clients         []*Client
	clientsClosed   bool          // set by Close; new clients are rejected
	drop, duplicate float64       // probabilities set by Drop and Duplicate
	delay           time.Duration // maximum set by Delay
	closeOnce       sync.Once
	closed          chan struct{}
	closeErr        error
}

// New opens a cluster, waits until all its replicas are ready, and closes it when the test
// ends. It fails the test if it cannot.
func New(t testing.TB, conf Config) *Cluster {
	t.Helper()
	if conf.Seed == 0 {
		conf.Seed = rand.Uint64()
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	c, err := Open(ctx, conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("locktest: Config.Seed is %d", conf.Seed)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// Open is New for use outside a test. The caller must call Close. It returns an error if a
// replica cannot be opened, or is not ready when ctx ends.
func Open(ctx context.Context, conf Config) (*Cluster, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	if conf.Replicas == 0 {
		conf.Replicas = 5
	}
	if conf.Replicas < 1 {
		return nil, fmt.Errorf("locktest: %d replicas", conf.Replicas)
	}
	if conf.Seed == 0 {
		conf.Seed = rand.Uint64()
	}
	dir, err := os.MkdirTemp("", "locktest-")
	if err != nil {
		return nil, fmt.Errorf("locktest: %w", err)
	}
	c := &Cluster{
		peerNetwork: lab.NewNetwork(conf.Seed),
		hosts:       make(map[uint64]*host),
		dir:         dir,
		closed:      make(chan struct{}),
	}
	c.clientLinks = lab.NewLinks(c.runningNode, nil /* onClose */)
	members := make(map[uint64]string)
	for id := range uint64(conf.Replicas) {
		members[id+1] = "replica-" + strconv.FormatUint(id+1, 10) + ":7000"
	}
	for id, address := range members {
		c.hosts[id] = &host{
			options: quorumlock.Options{
				ReplicaID: id, Address: address, Members: members,
				Dir:             filepath.Join(dir, strconv.FormatUint(id, 10)),
				ElectionTimeout: DefaultElectionTimeout,
				SessionTTL:      DefaultSessionTTL,
			},
			configure: conf.Options,
			net:       c.peerNetwork,
			links:     c.clientLinks,
			disk:      lab.NewDisk(),
			clock:     lab.NewClock(),
		}
	}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	err := forEachReplica(c.Replicas(), func(id uint64) error { return c.hosts[id].start() })
	if err != nil {
		return err
	}
	return forEachReplica(c.Replicas(), func(id uint64) error { return c.Node(id).Ready(ctx) })
}

// Close closes all clients and replicas and removes their files. It is idempotent.
func (c *Cluster) Close() error {
	c.closeOnce.Do(func() {
		defer close(c.closed)
		c.Heal() // a replica cannot close while its disk is stalled
		err := c.closeClients()
		err = errors.Join(err, forEachReplica(c.Replicas(), func(id uint64) error { return c.hosts[id].stop(cleanStop) }))
		c.clientLinks.Serving.Wait()
		c.closeErr = errors.Join(err, os.RemoveAll(c.dir))
	})
	<-c.closed
	return c.closeErr
}

// Replicas returns the IDs of all replicas in ascending order, including those that are down.
func (c *Cluster) Replicas() []uint64 { return slices.Sorted(maps.Keys(c.hosts)) }

// Node returns a replica's current Node. Restart creates a new one. The Node of a replica that is down is closed. Like
// all methods that take a replica ID, Node panics if there is no such replica.
func (c *Cluster) Node(replica uint64) *quorumlock.Node {
	h := c.mustHost(replica)
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.node
}

// runningNode returns the Node that serves a replica's clients, or nil if the replica is down.
func (c *Cluster) runningNode(replica uint64) any {
	if h := c.mustHost(replica); h.isRunning() {
		return c.Node(replica)
	}
	return nil
}

// mustHost returns a replica's host, and panics if there is no such replica.
func (c *Cluster) mustHost(replica uint64) *host {
	h := c.hosts[replica]
	if h == nil {
		panic(fmt.Sprintf("locktest: no replica %d among %v", replica, c.Replicas()))
	}
	return h
}

// Leader waits until a quorum of replicas agrees on a leader, and returns its ID. With several Raft groups
// (quorumlock.Options.Groups), it returns the leader of the first group. It returns an error matching ctx's error if
// ctx ends first.
func (c *Cluster) Leader(ctx context.Context) (uint64, error) {
	leaders, err := c.awaitLeaders(ctx, 1)
	if err != nil {
		return 0, err
	}
	return leaders[0], nil
}

// Leaders is like Leader, but returns the leader of each group, in group order.
func (c *Cluster) Leaders(ctx context.Context) ([]uint64, error) {
	return c.awaitLeaders(ctx, quorumlock.MaxGroups)
}

// awaitLeaders waits until a quorum agrees on a running leader for each of the first numGroups groups.
func (c *Cluster) awaitLeaders(ctx context.Context, numGroups int) ([]uint64, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for {
		if leaders := c.agreedLeaders(numGroups); leaders != nil && !slices.Contains(leaders, 0) {
			return leaders, nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("locktest: no leader: %w", ctx.Err())
		}
	}
}

// agreedLeaders returns, for each of the first numGroups groups, the running leader that a quorum agrees on, or 0.
func (c *Cluster) agreedLeaders(numGroups int) (leaders []uint64) {
	votes := make(map[int]map[uint64]int) // by group, then by reported leader
	for _, id := range c.runningReplicas() {
		all := c.Node(id).Status().Groups
		for i, g := range all[:min(numGroups, len(all))] {
			if votes[i] == nil {
				votes[i] = make(map[uint64]int)
			}
			votes[i][g.Leader]++
		}
	}
	for i := range len(votes) {
		elected := uint64(0)
		for id, n := range votes[i] {
			if id != 0 && n > len(c.hosts)/2 && c.mustHost(id).isRunning() {
				elected = id
			}
		}
		leaders = append(leaders, elected)
	}
	return leaders
}

// runningReplicas returns the IDs of the replicas that are running.
func (c *Cluster) runningReplicas() []uint64 {
	return slices.DeleteFunc(c.Replicas(), func(id uint64) bool { return !c.hosts[id].isRunning() })
}

// forEachReplica calls fn concurrently for each replica, and joins the errors.
func forEachReplica(replicas []uint64, fn func(replica uint64) error) error {
	errs := make([]error, len(replicas))
	var wg sync.WaitGroup
	for i, id := range replicas {
		wg.Go(func() {
			if err := fn(id); err != nil {
				errs[i] = fmt.Errorf("locktest: replica %d: %w", id, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func errNilContext() error {
	return &quorumlock.InvalidError{What: "ctx", Value: "nil", Rule: "must not be nil"}
}
