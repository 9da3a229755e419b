package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file warns if one machine hosts a quorum of the voters. The containers of a machine share its boot ID.

// findQuorumOnOneMachine returns the voters that share a machine, if they are a quorum of at least three voters.
func (v *View) findQuorumOnOneMachine() []uint64 {
	voters := v.State.Cluster().Voters()
	if len(voters) < 3 { // no placement would help
		return nil
	}
	byMachine := make(map[string][]uint64)
	for id, address := range voters {
		r := v.lastReport(address)
		knowsMachine := r != nil && r.Machine != ""
		if knowsMachine && !hostport.IsLoopback(address) { // a cluster on loopback is meant to run on one machine
			byMachine[r.Machine] = append(byMachine[r.Machine], id)
		}
	}
	for _, ids := range byMachine {
		if 2*len(ids) > len(voters) {
			slices.Sort(ids)
			return ids
		}
	}
	return nil
}

// machineWarning names the voters that the leader has found to be a quorum on one machine, or returns "".
func (v *View) machineWarning() string {
	led := v.State.Observed.Summary
	if led == nil || len(led.OnOneMachine) == 0 {
		return ""
	}
	voters := v.State.Cluster().Voters()
	var names []string
	for _, id := range led.OnOneMachine {
		if address, stillVotes := voters[id]; stillVotes {
			names = append(names, v.Names.Of(address))
		}
	}
	if len(voters) < 3 || 2*len(names) <= len(voters) {
		return ""
	}
	return health.Message{
		Problem: fmt.Sprintf("one machine hosts %d of the %d voters, so locking stops if that machine fails", len(names), len(voters)),
		Step:    "Spread the instances over at least three machines. The votes follow by themselves",
		Details: "these voters have the same boot ID: " + strings.Join(names, ", "),
	}.String()
}

// A machineLog warns once for each period in which one machine hosts a quorum. It skips the short periods of a rolling
// update, in which a new instance runs beside an old one until it is proven.
type machineLog struct {
	since  time.Duration // the uptime at which the period began
	warned bool
}

func (l *machineLog) update(env *proc.Env, warning string) {
	if warning == "" {
		*l = machineLog{since: env.Uptime()}
		return
	}
	if !l.warned && env.Uptime()-l.since >= timing.ProvenAge {
		env.Log.Warn("one machine hosts a quorum", "health", warning)
		l.warned = true
	}
}
