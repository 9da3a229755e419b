package locktest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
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
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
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
	// Replicas is the number of replicas, whose membership is fixed. Default: 5, unless Instances is set.
	Replicas int
	// Options, if set, is called before each start of a replica or an instance, and may change its options. It must not
	// change IDs, addresses or directories, or set Discover or Peers. For an instance, o.ReplicaID is its number during
	// the call.
	Options func(o *quorumlock.Options)
	// Seed is the random seed for Drop, Duplicate and Delay. The order of messages still varies between runs. Default:
	// a random seed, which New logs.
	Seed uint64
	// Instances, if set in place of Replicas, starts this many identical instances with quorumlock.Options.Discover. They
	// choose their voters themselves, and found a new cluster when most of those are lost.
	Instances int
}

// A Cluster is a cluster of replicas or instances in this process, numbered from 1. It is safe for concurrent use.
//
// With Config.Instances, each method takes and returns the numbers of instances in place of replica IDs. An instance keeps
// its number, whereas the replica IDs in its Status change.
type Cluster struct {
	deployment deployment
	configure  func(*quorumlock.Options) // Config.Options; may be nil
	peerFaults *lab.PeerFaults           // applies to the messages between replicas
	hosts      hosts
	dir        string

	stderr         io.Writer // for diagnostics, since the log of a test that times out or crashes is lost without -v
	bubbled        bool      // opened in a synctest bubble
	unmuteEngine   func()    // set if bubbled
	warnedOfBubble atomic.Bool

	clientLinks *lab.Links    // simulated connections between clients (nodes without a replica) and replicas
	clientCount atomic.Uint64 // number of clients ever created, for their default owner names

	mu              sync.Mutex
	clients         []*Client
	closing         bool          // set by Close; new clients and instances are rejected
	drop, duplicate float64       // probabilities set by Drop and Duplicate
	delay           time.Duration // maximum set by Delay
	closed          chan struct{}
	closeErr        error
}

// New opens a cluster, waits until all its replicas are ready, and closes it when the test
// ends. It fails the test if it cannot.
//
// If nodes cannot lock for about 20 s, the cluster prints why to standard error, to explain a test that hangs.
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
	var reporter sync.WaitGroup
	stop, stderr := make(chan struct{}), c.stderr
	reporter.Go(func() { c.reportOutages(stderr, t.Name(), stop) })
	t.Cleanup(func() {
		c.checkBubble()
		close(stop)
		reporter.Wait()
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
	switch {
	case conf.Replicas < 0:
		return nil, fmt.Errorf("locktest: Config.Replicas is %d: must not be negative", conf.Replicas)
	case conf.Instances < 0:
		return nil, fmt.Errorf("locktest: Config.Instances is %d: must not be negative", conf.Instances)
	case conf.Replicas > 0 && conf.Instances > 0:
		return nil, fmt.Errorf("locktest: Config.Replicas is %d and Config.Instances is %d: set only one, since instances choose their replicas themselves", conf.Replicas, conf.Instances)
	}
	if conf.Seed == 0 {
		conf.Seed = rand.Uint64()
	}
	dir, err := os.MkdirTemp("", "locktest-")
	if err != nil {
		return nil, fmt.Errorf("locktest: %w", err)
	}
	c := &Cluster{configure: conf.Options, dir: dir, stderr: os.Stderr, bubbled: inBubble(), closed: make(chan struct{})}
	if c.bubbled {
		c.unmuteEngine = probe.MuteEngineLog()
	}
	c.clientLinks = lab.NewLinks(c.runningNode, nil /* onClose */)
	size := cmp.Or(conf.Instances, conf.Replicas, 5)
	if conf.Instances > 0 {
		c.peerFaults = lab.NewPeerFaults(conf.Seed)
		c.deployment = newInstances(c.peerFaults, c.Replicas)
	} else {
		network := lab.NewNetwork(conf.Seed)
		c.peerFaults, c.deployment = network.PeerFaults, newReplicas(network, size)
	}
	for range size {
		c.newHost()
	}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// newHost adds a host, and does not start it.
func (c *Cluster) newHost() *host {
	return c.hosts.add(func(id uint64) *host {
		h := &host{
			id: id, dir: filepath.Join(c.dir, strconv.FormatUint(id, 10)), configure: c.configure,
			links: c.clientLinks, clock: lab.NewClock(), lifecycle: make(chan struct{}, 1),
		}
		c.deployment.equip(h)
		return h
	})
}

func (c *Cluster) start(ctx context.Context) error {
	if err := c.Restart(c.Replicas()...); err != nil {
		return err
	}
	if err := forEachReplica(c.Replicas(), func(id uint64) error { return c.Node(id).Ready(ctx) }); err != nil {
		return err
	}
	return c.deployment.finishStart(ctx, c)
}

// Close closes all clients and replicas and removes their files. It leaves no goroutine that waits, so a synctest bubble
// can end right after it. It is idempotent.
func (c *Cluster) Close() error {
	c.checkBubble()
	c.mu.Lock()
	isFirst, clients := !c.closing, c.clients
	c.closing = true
	c.mu.Unlock()
	if isFirst {
		c.Heal() // a replica cannot close while its disk is stalled
		var err error
		for _, client := range clients {
			err = errors.Join(err, client.Close())
		}
		err = errors.Join(err, forEachReplica(c.Replicas(), func(id uint64) error { return c.mustHost(id).end(cleanStop, quorumlock.ErrClosed) }))
		c.clientLinks.Serving.Wait()
		c.closeErr = errors.Join(err, os.RemoveAll(c.dir))
		if c.bubbled {
			c.unmuteEngine()
		}
		close(c.closed)
	}
	<-c.closed
	return c.closeErr
}

// Replicas returns the IDs of all replicas in ascending order, including those that are down. With Config.Instances, it
// returns the instances that were not removed, whether they host a replica or not. These are the list of Discover.
func (c *Cluster) Replicas() []uint64 { return c.hosts.list() }

// Node returns a replica's current Node. Restart creates a new one. The Node of a replica that is down is closed. Like
// all methods that take a replica ID, Node panics if there is no such replica.
func (c *Cluster) Node(replica uint64) *quorumlock.Node {
	h := c.mustHost(replica)
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.node
}

// runningNode returns the Node that serves a replica's clients, or nil if the replica is down.
func (c *Cluster) runningNode(replica uint64) lab.Server {
	if h := c.mustHost(replica); h.isRunning() {
		return door.Core(c.Node(replica))
	}
	return nil
}

// mustHost returns a replica's host, and panics if there is no such replica.
func (c *Cluster) mustHost(replica uint64) *host {
	c.checkBubble()
	h := c.hosts.get(replica)
	if h == nil {
		panic(fmt.Sprintf("locktest: no replica %d among %v", replica, c.Replicas()))
	}
	return h
}

// checkIDs panics on an unknown ID. In a goroutine of forEachReplica, the panic would not show the caller.
func (c *Cluster) checkIDs(replicas []uint64) {
	for _, id := range replicas {
		c.mustHost(id)
	}
}

// faultHost is like mustHost, and also panics for a removed instance, at which a fault would test nothing.
func (c *Cluster) faultHost(replica uint64) *host {
	h := c.mustHost(replica)
	if listed := c.Replicas(); !slices.Contains(listed, replica) {
		panic(fmt.Sprintf("locktest: instance %d was removed: a fault needs one of %v", replica, listed))
	}
	return h
}

// runningReplicas returns the IDs of the replicas that are running. The test may have closed a Node directly.
func (c *Cluster) runningReplicas() []uint64 {
	return slices.DeleteFunc(c.Replicas(), func(id uint64) bool {
		return !c.mustHost(id).isRunning() || errors.Is(probe.Err(c.Node(id)), quorumlock.ErrClosed)
	})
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
