package testcluster

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A Node is a replica or an instance with its machine. It lasts across restarts.
type Node struct {
	*quorumlock.Node // of the latest start

	Cluster  *Cluster
	Name     string
	Address  string
	Host     *simnet.Host // nil on Loopback
	Hostname string       // resolves to Host
	BootID   string
	Options  quorumlock.Options // for the next start

	ordinal int // counts from 1
}

// StartOptions returns the options with which the node would start now, including its hardware.
func (n *Node) StartOptions() quorumlock.Options {
	o := n.Options
	n.Cluster.network.install(n, &o)
	if n.Cluster.Configure != nil {
		n.Cluster.Configure(&o)
	}
	return o
}

// Open is Start for a node that may refuse to start.
func (n *Node) Open() error {
	opened, err := quorumlock.Open(n.StartOptions())
	if err != nil {
		return err
	}
	c := n.Cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	n.Node, c.running = opened, append(without(c.running, n), n)
	return nil
}

// Start opens the node, and does not wait until it is ready.
func (n *Node) Start() *Node {
	n.Cluster.T.Helper()
	require.NoError(n.Cluster.T, n.Open(), n.Name)
	// Nodes that open at the same simulated instant tick in lockstep, and so time out together far more often than processes do.
	time.Sleep(7 * time.Millisecond)
	return n
}

// IsRunning reports whether the node has been started and not stopped. It may have failed meanwhile.
func (n *Node) IsRunning() bool { return slices.Contains(n.Cluster.Running(), n) }

// Stop closes the node, if it runs.
func (n *Node) Stop() {
	n.Cluster.T.Helper()
	require.NoError(n.Cluster.T, n.close(), n.Name)
}

func (n *Node) close() error {
	if !n.IsRunning() {
		return nil
	}
	c := n.Cluster
	c.mu.Lock()
	c.running = without(c.running, n)
	c.mu.Unlock()
	return n.Close()
}

// Wipe stops the node and gives it an empty directory. The old one stays where it is.
func (n *Node) Wipe() {
	n.Cluster.T.Helper()
	n.Stop()
	var err error
	n.Options.Dir, err = os.MkdirTemp(n.Cluster.dir, n.Name+"-")
	require.NoError(n.Cluster.T, err)
}

// Hold acquires a lock within a minute.
func (n *Node) Hold(name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
	t := n.Cluster.T
	t.Helper()
	hold, err := n.Acquire(testenv.Within(t, time.Minute), name, opts...)
	require.NoError(t, err, n.Name)
	return hold
}

// RequireLocks acquires and releases a lock within the limit.
func (n *Node) RequireLocks(limit time.Duration) {
	t := n.Cluster.T
	t.Helper()
	ctx := testenv.Within(t, limit)
	hold, err := n.Acquire(ctx, "probe")
	require.NoError(t, err, n.Name)
	require.NoError(t, hold.Release(ctx), n.Name)
}

// Warnings returns the warnings of the node's status, one on each line.
func (n *Node) Warnings() string { return strings.Join(n.Status().Warnings, "\n") }
