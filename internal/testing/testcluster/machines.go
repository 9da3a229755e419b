package testcluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// place gives a new node a machine of its own.
func (c *Cluster) place(n *Node) *Node {
	c.network.place(n)
	c.machines[n.Address] = *n
	return n
}

// machineAt returns a node without options on the machine that has an address.
func (c *Cluster) machineAt(address string) Node {
	c.T.Helper()
	m, ok := c.machines[address]
	require.True(c.T, ok, "address %q: must be that of a replica, or from NewAddress", address)
	return m
}

// NewAddress returns the address of a new machine, on which nothing runs.
func (c *Cluster) NewAddress() string {
	name := fmt.Sprint("spare-", len(c.machines))
	return c.place(&Node{Cluster: c, Name: name, BootID: name}).Address
}

// Open opens a replica that does not count among the cluster's nodes, such as a copy of one or a misconfigured one. It runs on
// the machine of o.Address, until it is closed or the test ends.
func (c *Cluster) Open(o quorumlock.Options) (*quorumlock.Node, error) {
	c.T.Helper()
	m := c.machineAt(o.Address)
	m.Options = o
	n, err := quorumlock.Open(m.StartOptions())
	if err == nil {
		c.T.Cleanup(func() { require.NoError(c.T, n.Close()) })
	}
	return n, err
}

// StartError returns why a replica cannot start. Open says it, or Ready if the others did not answer Open in time.
func (c *Cluster) StartError(ctx context.Context, o quorumlock.Options) error {
	c.T.Helper()
	n, err := c.Open(o)
	if err != nil {
		return err
	}
	return errors.Join(n.Ready(ctx), n.Close())
}
