package discovery

import (
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/locktype"
)

// This file connects an instance to the operator's view of it, which package status has.

func (in *Instance) newView() *status.View {
	return status.NewView(status.Config{
		Env:          in.Env,
		State:        in.state,
		Names:        in.names,
		Grace:        in.cfg.Grace,
		Auth:         in.cfg.Engine.Auth,
		Joined:       in.joined,
		Now:          in.now,
		OwnReport:    in.reportLocked,
		ClockWarning: func() string { return in.clocks.warning(in.state.Address()) },
		Transport:    in.contacts.transport.Load,
		Probed:       in.rollout.probed,
	})
}

// AddStatus adds the cluster's state to s, and returns the instance's health. s and client are from the instance's client.
func (in *Instance) AddStatus(s *locktype.Status, client health.Observation) health.Report {
	var hosted status.Hosted
	if r := in.Hosted(); r != nil {
		hosted.CaughtUp = r.RaftState().Ready
		hosted.Status, hosted.Health = r.Status()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view.AddStatus(s, client, hosted)
}

// AssessClient returns the instance's health without the voters, whose losses their own replicas log.
func (in *Instance) AssessClient(client health.Observation) health.Report {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view.AssessClient(client)
}

// WaitReason says what this instance waits for before it can take locks, or "" if it waits for nothing.
func (in *Instance) WaitReason() string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view.WaitReason()
}

// Names returns the names under which operators see the instances.
func (in *Instance) Names() *status.Names { return in.names }
