package members

import (
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// levelLoop raises the feature level (the version of the log format in use) of the groups that this replica leads, once
// every member supports a higher level. It returns when all groups have reached this process's maximum level.
func (ro *Roster) levelLoop() {
	for ro.Sleep(ro.ElectionTimeout) {
		if !slices.ContainsFunc(ro.groups, (*memberGroup).belowMaxLevel) {
			return
		}
		for _, g := range ro.ledGroups() {
			if g.belowMaxLevel() {
				g.maybeRaiseLevel()
			}
		}
	}
}

func (g *memberGroup) belowMaxLevel() bool { return g.FeatureLevel() < g.roster.MaxLevel }

// maybeRaiseLevel proposes a higher feature level for the group, or logs the replicas that prevent the upgrade.
func (g *memberGroup) maybeRaiseLevel() {
	next, lagging, err := g.nextLevel()
	switch {
	case err != nil:
		g.roster.Log.Debug("members unknown", "err", err)
	case len(lagging) == 0:
		g.ProposeAtVersion(next, wire.Entry{}) // an empty entry in the new format raises the level
	case !slices.Equal(lagging, g.loggedLagging):
		g.loggedLagging = lagging
		g.roster.Log.Log(g.roster.Ctx, proc.InfoIf(g.Index == shard.FirstGroup), "the feature level waits for replicas that are down or of an older version",
			"level", g.FeatureLevel(), "replicas", lagging)
	}
}

// nextLevel returns the highest feature level that all members support, including non-voters, and the members that
// support nothing above the current level. A disconnected member is among those, because it may come back without
// having been upgraded.
func (g *memberGroup) nextLevel() (next byte, lagging []uint64, err error) {
	m, err := g.tryReadMembership(g.roster.Ctx)
	if err != nil {
		return 0, nil, err
	}
	current := g.FeatureLevel()
	supported := g.roster.local.Observation().FeatureLevels
	next, supported[g.roster.ReplicaID()] = g.roster.MaxLevel, g.roster.MaxLevel
	for _, member := range m.Members {
		if supported[member.ID] <= current {
			lagging = append(lagging, member.ID)
		}
		next = min(next, supported[member.ID])
	}
	slices.Sort(lagging)
	return next, lagging, nil
}
