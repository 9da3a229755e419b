// Package filter corrects the Raft messages that dragonboat sends and receives. Chain.list has the filters in order.
//
// No filter makes up a vote, an acknowledgment of an entry or a confirmation of a read. "Message filters" in
// docs/design/engine.md has the safety argument, and the test that fails without each filter.
//
// A shard is a Raft group, and Replicate is dragonboat's name for AppendEntries.
package filter

import (
	"context"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Config is what the filters know of their replica. All fields are required.
type Config struct {
	ElectionTimeout, HeartbeatInterval time.Duration

	ResendTimeout time.Duration   // the initial wait for the response to a catch-up batch
	Closing       <-chan struct{} // closed when the replica stops

	Deliver         func(...raftpb.Message) // passes messages to dragonboat, unfiltered; called with no mutex held
	Leader          func(shard uint64) (replica, term uint64)
	RoundTrip       func(replica uint64) time.Duration
	SchedulingSlack func(wakeups int) time.Duration // 0 unless the process is starved of CPU

	// These are raftlog's Store.AwaitSaved, Store.Committed and ReadThrottle.SkipNext.
	AwaitSaved   func(ctx context.Context, shard, index, term uint64) bool
	Committed    func(shard uint64) uint64
	SkipNextRead func(shard, follower, index uint64)
}

// A Chain holds the filters of one replica. It is safe for concurrent use.
type Chain struct {
	cfg        *Config
	heartbeats heartbeatRepeater
	takeovers  takeovers
	ties       preVoteTieBreaker
	flow       flowControl
	filters    []filter // for incoming messages
}

// A Func returns the messages of a batch that pass. It overwrites its argument, and does not retain it.
type Func func([]raftpb.Message) []raftpb.Message

// A filter corrects the messages of one direction, or of both.
type filter struct{ incoming, outgoing Func }

// list returns the filters in the order in which both directions pass them. The two that it creates belong to one
// connection, and so need no mutex. The order matters in three places:
//
//   - awaitDurable is first because it blocks, and later filters record when a message leaves.
//   - Heartbeat responses are recorded before flow control rewrites them.
//   - Resends are dropped before flow control sees them, or it would await the response to a batch that never left.
func (c *Chain) list(ctx context.Context) []filter {
	resends := resendFilter{c.cfg, make(map[uint64]sentReplicate)}
	acks := make(ackFilter)
	return []filter{
		{outgoing: c.awaitDurable(ctx)},
		{outgoing: each(dropEmptyRateLimit)},
		{outgoing: each(c.lowerRejectHint)},
		{outgoing: each(acks.outgoing)},
		{outgoing: each(resends.outgoing)},
		{incoming: each(c.heartbeats.incoming)},
		{incoming: each(c.takeovers.incoming)},
		{incoming: each(c.ties.incoming), outgoing: each(c.ties.outgoing)},
		{incoming: c.flow.incoming, outgoing: each(c.flow.outgoing)},
	}
}

// New returns the filters for a replica.
func New(cfg *Config) *Chain {
	c := &Chain{cfg: cfg}
	c.heartbeats = heartbeatRepeater{cfg: cfg, inject: c.Inject, last: make(map[raftio.NodeInfo]receivedHeartbeat)}
	c.takeovers = takeovers{cfg: cfg, accepted: make(map[uint64]takeover)}
	c.ties = preVoteTieBreaker{cfg: cfg, sent: make(map[uint64]map[uint64]*preVote), rivals: make(map[uint64]rivalRequest)}
	c.flow = flowControl{cfg: cfg, tracked: make(map[raftio.NodeInfo]*catchUpBatch), timeouts: make(map[uint64]*raft.Timeout)}
	c.filters = c.list(context.Background())
	return c
}

// Incoming is the Func for the messages of all peers. The caller must have validated them.
func (c *Chain) Incoming(messages []raftpb.Message) []raftpb.Message {
	for _, f := range c.filters {
		if f.incoming != nil {
			messages = f.incoming(messages)
		}
	}
	return messages
}

// Outgoing returns the Func for one connection, which only one goroutine may call. It blocks at most until ctx ends.
func (c *Chain) Outgoing(ctx context.Context) Func {
	filters := slices.DeleteFunc(c.list(ctx), func(f filter) bool { return f.outgoing == nil })
	return func(messages []raftpb.Message) []raftpb.Message {
		for _, f := range filters {
			messages = f.outgoing(messages)
		}
		return messages
	}
}

// Inject delivers repeated or synthetic heartbeats and heartbeat responses. They are no sign of life, so they pass only
// flow control, which keeps them from causing a resend.
func (c *Chain) Inject(messages ...raftpb.Message) {
	if messages = c.flow.incoming(messages); len(messages) > 0 {
		c.cfg.Deliver(messages...)
	}
}

// each makes a Func of a function that may change one message, and reports whether it passes.
func each(pass func(*raftpb.Message) bool) Func {
	return func(messages []raftpb.Message) []raftpb.Message { return keep(messages, pass) }
}

// keep is the inverse of slices.DeleteFunc, which would copy each of these large structs for the call.
func keep(messages []raftpb.Message, pass func(*raftpb.Message) bool) []raftpb.Message {
	n := 0
	for i := range messages {
		if pass(&messages[i]) {
			if n != i {
				messages[n] = messages[i]
			}
			n++
		}
	}
	return messages[:n]
}
