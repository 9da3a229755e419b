package client

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus fills in the leader of each group and the replica that the client is connected to.
func (c *Client) AddStatus(s *locktype.Status) {
	s.Groups = make([]locktype.GroupStatus, len(c.Manager.Groups()))
	for i := range s.Groups {
		s.Groups[i].Leader, s.Groups[i].Term = c.Leader(i)
	}
	s.Client, s.Link = true, c.linkedReplica()
}

// AddStats fills in the byte counters of the link (the connection to a replica). Counting starts with the first call.
func (c *Client) AddStats(s *locktype.Stats) {
	c.meter.On.Store(true)
	s.LinkReceived, s.LinkSent = c.meter.Received.Load(), c.meter.Sent.Load()
	if c.Linked() {
		s.Links = 1
	}
}

// Observe returns what the client knows of its health.
func (c *Client) Observe() health.Observation {
	m := c.Manager
	return health.Observation{Deployment: raft.AsClient, Now: m.Clock.Now().Round(0), UnreachableTimeout: m.UnreachableTimeout(),
		Err: m.Err(), Ready: m.IsReady(), Silence: m.PollSinceContact(), Link: c.linkedReplica(), Outage: m.OutageSummary()}
}

// logHealth runs until the client stops. Its timer also measures the scheduling delay, which then needs none of its own.
func (c *Client) logHealth(assess func(health.Observation) health.Report) {
	m := c.Manager
	poll := func() health.Report {
		o := c.Observe()
		m.ReportSilence(o.Silence)
		return assess(o)
	}
	warn := func(r health.Report) { health.WarnNoQuorum(m.Log, r) }
	sleep := func(d time.Duration) bool {
		timers := 3
		if m.Load.WasOverloaded() { // each timer wakes the process
			timers = 1
		}
		return m.SleepAndSampleSparsely(d, timers)
	}
	health.LogChanges(m.Env, sleep, poll, warn, nil /* hasShutDown */)
}
