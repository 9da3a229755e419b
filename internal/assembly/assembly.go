// Package assembly puts a whole node together: the core, which knows only locks, and what scheduled jobs, elections and
// spreads keep for each process. It is not part of the public API.
package assembly

import (
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/jobs"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Node is the underlying type of quorumlock.Node. So an exported field would become public API.
type Node struct {
	core      *node.Node
	jobs      *jobs.Registry
	elections *elections.Reports
	routes    *routing.Table
	publisher *work.Publisher
}

// New completes the result of a function that opens a core.
func New(core *node.Node, err error) (*Node, error) {
	if err != nil {
		return nil, err
	}
	if client, ok := core.Client(); ok {
		work.CloseResumed(client.Manager.Resumed())
	}
	return &Node{
		core: core, jobs: jobs.NewRegistry(core), elections: new(elections.Reports), routes: new(routing.Table),
		publisher: work.NewPublisher(core.SessionManager()),
	}, nil
}

// Core returns the part that knows locks and the cluster.
func (n *Node) Core() *node.Node { return n.core }

// Jobs returns the part that claims and counts the runs of scheduled jobs.
func (n *Node) Jobs() *jobs.Registry { return n.jobs }

// Elections returns the statistics and warnings of elections and spreads.
func (n *Node) Elections() *elections.Reports { return n.elections }

// Routes returns the table that connects the terms of this process with its routers.
func (n *Node) Routes() *routing.Table { return n.routes }

// Publisher returns the part that tells all processes the state of this one's singletons, keys and jobs.
func (n *Node) Publisher() *work.Publisher { return n.publisher }

// Diagnose returns the status of all parts, and the cause of the health.
func (n *Node) Diagnose() (locktype.Status, health.Report) {
	s, report := n.core.Diagnose()
	s.Warnings = append(s.Warnings, n.elections.Warnings()...)
	return s, report
}

// Stats returns the counters of all parts.
func (n *Node) Stats() locktype.Stats {
	s := n.core.Stats()
	s.Jobs = n.jobs.Stats.Snapshot()
	s.Elections = n.elections.Elections.Snapshot()
	s.Spreads = n.elections.Spreads.Snapshot()
	return s
}
