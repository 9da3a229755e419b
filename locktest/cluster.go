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
	// DefaultElectionTimeout and DefaultSessionTTL are used unless Config.Options sets
	// others. They are shorter than those of production, so that a test need not wait.
	DefaultElectionTimeout = 300 * time.Millisecond
	DefaultSessionTTL      = 3 * time.Second

	readyTimeout = 30 * time.Second
)

// Config configures a cluster. The zero value is five replicas.
type Config struct {
	// Replicas is the number of replicas. Default: 5.
	Replicas int
	// Options, if set, may change the options of each replica before each of its starts. It
	// must not change the ids, addresses and directories.
	Options func(o *quorumlock.Options)
	// Seed is the random seed of Drop, Duplicate and Delay. The order of messages still
	// varies. Default: a random one, which New logs.
	Seed uint64
}

// A Cluster is a cluster of replicas in this process, numbered from 1. It is safe for
// concurrent use.
type Cluster struct {
	network  *lab.Network
	machines map[uint64]*machine
	dir      string

	links     *lab.Links
	connected atomic.Uint64 // clients, ever

	mu              sync.Mutex
	clients         []*Client
	ended           bool // no client may come any more
	drop, duplicate float64
	delay           time.Duration
	closing         sync.Once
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
		return nil, &quorumlock.InvalidError{What: "ctx", Value: "nil", Rule: "must not be nil"}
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
		network:  lab.NewNetwork(conf.Seed),
		machines: make(map[uint64]*machine),
		dir:      dir,
		closed:   make(chan struct{}),
	}
	c.links = lab.NewLinks(c.server, nil)
	members := make(map[uint64]string)
	for id := range uint64(conf.Replicas) {
		members[id+1] = "replica-" + strconv.FormatUint(id+1, 10) + ":7000"
	}
	for id, address := range members {
		c.machines[id] = &machine{
			options: quorumlock.Options{
				ReplicaID: id, Address: address, Members: members,
				Dir:             filepath.Join(dir, strconv.FormatUint(id, 10)),
				ElectionTimeout: DefaultElectionTimeout,
				SessionTTL:      DefaultSessionTTL,
			},
			change: conf.Options,
			net:    c.network,
			links:  c.links,
			disk:   lab.NewDisk(),
			clock:  lab.NewClock(),
		}
	}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	err := each(c.Replicas(), func(id uint64) error { return c.machines[id].start() })
	if err != nil {
		return err
	}
	return each(c.Replicas(), func(id uint64) error { return c.Node(id).Ready(ctx) })
}

// Close closes all clients and replicas and removes their files. It is idempotent.
func (c *Cluster) Close() error {
	c.closing.Do(func() {
		defer close(c.closed)
		c.Heal() // a replica whose disk stands still cannot end
		err := c.closeClients()
		err = errors.Join(err, each(c.Replicas(), func(id uint64) error { return c.machines[id].stop(false) }))
		c.links.Served.Wait()
		c.closeErr = errors.Join(err, os.RemoveAll(c.dir))
	})
	<-c.closed
	return c.closeErr
}

// Replicas returns the numbers of all replicas, in order, those that are down included.
func (c *Cluster) Replicas() []uint64 { return slices.Sorted(maps.Keys(c.machines)) }

// Node returns the present Node of a replica. Restart makes a new one. The Node of a
// replica that is down is closed. Like all methods that take a replica, it panics if there
// is none with that number.
func (c *Cluster) Node(replica uint64) *quorumlock.Node {
	m := c.machine(replica)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.node
}

// server returns the Node to which a client gets a link, if the replica runs.
func (c *Cluster) server(replica uint64) any {
	if m := c.machine(replica); m.up() {
		return c.Node(replica)
	}
	return nil
}

func (c *Cluster) machine(replica uint64) *machine {
	m := c.machines[replica]
	if m == nil {
		panic(fmt.Sprintf("locktest: no replica %d among %v", replica, c.Replicas()))
	}
	return m
}

// Leader waits until a majority of all replicas agree on a leader, and returns it. With
// several groups (quorumlock.Options.Groups), it returns that of the first. It returns an
// error matching ctx's error if ctx ends first.
func (c *Cluster) Leader(ctx context.Context) (uint64, error) {
	leaders, err := c.await(ctx, 1)
	if err != nil {
		return 0, err
	}
	return leaders[0], nil
}

// Leaders is Leader of each group, in order.
func (c *Cluster) Leaders(ctx context.Context) ([]uint64, error) {
	return c.await(ctx, quorumlock.MaxGroups)
}

// await waits until a majority of all replicas agree on a leader of each of the first
// groups, and all these leaders run.
func (c *Cluster) await(ctx context.Context, groups int) ([]uint64, error) {
	if ctx == nil {
		return nil, &quorumlock.InvalidError{What: "ctx", Value: "nil", Rule: "must not be nil"}
	}
	look := time.NewTicker(5 * time.Millisecond)
	defer look.Stop()
	for {
		if leaders := c.elected(groups); leaders != nil && !slices.Contains(leaders, 0) {
			return leaders, nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("locktest: no leader: %w", ctx.Err())
		}
	}
}

// elected returns the leader of each group on which a majority agrees, or 0.
func (c *Cluster) elected(groups int) (leaders []uint64) {
	votes := make(map[int]map[uint64]int) // by group and replica
	for _, id := range c.up() {
		all := c.Node(id).Status().Groups
		for i, g := range all[:min(groups, len(all))] {
			if votes[i] == nil {
				votes[i] = make(map[uint64]int)
			}
			votes[i][g.Leader]++
		}
	}
	for i := range len(votes) {
		elected := uint64(0)
		for id, n := range votes[i] {
			if id != 0 && n > len(c.machines)/2 && c.machine(id).up() {
				elected = id
			}
		}
		leaders = append(leaders, elected)
	}
	return leaders
}

// up are the replicas that run.
func (c *Cluster) up() []uint64 {
	return slices.DeleteFunc(c.Replicas(), func(id uint64) bool { return !c.machines[id].up() })
}

// each does something for all replicas at once.
func each(replicas []uint64, do func(replica uint64) error) error {
	errs := make([]error, len(replicas))
	var wg sync.WaitGroup
	for i, id := range replicas {
		wg.Go(func() {
			if err := do(id); err != nil {
				errs[i] = fmt.Errorf("locktest: replica %d: %w", id, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
