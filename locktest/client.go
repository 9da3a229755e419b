package locktest

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A Client is a process without a replica, as package remote connects it. It has a link to one replica at a time, and
// the test can break the way to the replicas.
type Client struct {
	*quorumlock.Node

	all   []uint64
	way   *lab.Way
	clock *lab.Clock
}

// Client connects a client. Of the options, those count that remote.Options has too; none is required. The client ends
// with the cluster, or earlier by its Shutdown or Close. If ctx ends before a replica answers, the error matches
// ctx's error.
func (c *Cluster) Client(ctx context.Context, o quorumlock.Options) (*Client, error) {
	if ctx == nil {
		return nil, &quorumlock.InvalidError{What: "ctx", Value: "nil", Rule: "must not be nil"}
	}
	client := &Client{all: c.Replicas(), clock: lab.NewClock()}
	client.way = c.links.NewWay(client.all...)
	probe.Install(&o, &lab.Hardware{Clock: client.clock.Show})
	if o.SessionTTL == 0 {
		o.SessionTTL = DefaultSessionTTL
	}
	if o.Owner == "" {
		o.Owner = "client-" + strconv.FormatUint(c.connected.Add(1), 10)
	}
	node, err := link.Open(ctx, &o, nil, client.way.Dial)
	if err != nil {
		return nil, err
	}
	client.Node = node.(*quorumlock.Node)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return nil, errors.Join(quorumlock.ErrClosed, client.Close())
	}
	c.clients = append(c.clients, client)
	return client, nil
}

func (c *Cluster) closeClients() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
	for _, client := range c.clients {
		err = errors.Join(err, client.Close())
	}
	return err
}

// Cut breaks the client's link. From then on the client reaches only these replicas, and without any, none.
func (c *Client) Cut(reaches ...uint64) {
	c.way.Reach(reaches...)
	c.way.Cut()
}

// Swallow loses everything that the client and its replica send, in new links too. Neither is told.
func (c *Client) Swallow() { c.way.Is(lab.Faults{Lose: [2]bool{true, true}}) }

// Delay delays everything that the client and its replica send.
func (c *Client) Delay(d time.Duration) { c.way.Is(lab.Faults{Delay: [2]time.Duration{d, d}}) }

// Pause holds back what the client sends and is sent, as if its process were stopped. Its clock continues. Unlike in a
// stopped process, its timers and callers continue too.
func (c *Client) Pause() { c.way.Hold(true) }

// Heal ends Cut, Swallow, Delay and Pause. What Pause held back arrives.
func (c *Client) Heal() {
	c.way.Is(lab.Faults{})
	c.way.Reach(c.all...)
	c.way.Hold(false)
}

// MoveClock is Cluster.MoveClock for the client's own leases.
func (c *Client) MoveClock(d time.Duration) { moveClock(c.clock, d) }

// ClockRate is Cluster.ClockRate for the client's own leases.
func (c *Client) ClockRate(rate float64) { setRate(c.clock, rate) }
