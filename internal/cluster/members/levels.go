package members

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// levelLoop raises the feature level of the groups that this replica leads, once every
// replica speaks a higher one. It ends when this process speaks no higher one than is in
// force.
func (ro *Roster) levelLoop() {
	for ro.Sleep(ro.ElectionTimeout) {
		if !slices.ContainsFunc(ro.groups, (*memberGroup).mayRise) {
			return
		}
		for _, g := range ro.leading() {
			if g.mayRise() {
				g.raise()
			}
		}
	}
}

func (g *memberGroup) mayRise() bool { return g.Level() < g.roster.MaxLevel }

// raise raises the group's level, or says who holds it back.
func (g *memberGroup) raise() {
	next, behind, err := g.nextLevel()
	switch {
	case err != nil:
		g.roster.Log.Debug("members unknown", "err", err)
	case len(behind) == 0:
		g.ProposeOnce(next, wire.Entry{})
	case !slices.Equal(behind, g.holdingBack):
		g.holdingBack = behind
		g.roster.Log.Info("the feature level waits for replicas that are down or of an older version",
			"level", g.Level(), "replicas", behind)
	}
}

// nextLevel returns the highest level that every replica speaks, those that do not
// vote too, or which of them speak no more than what is in force. Of one that is not
// connected only minLevel is known: it may come back as what it was.
func (g *memberGroup) nextLevel() (next byte, behind []uint64, err error) {
	m, err := g.tryMembership(g.roster.Ctx)
	if err != nil {
		return 0, nil, err
	}
	now := g.Level()
	speak := maps.Clone(g.roster.local.Host().Levels())
	next, speak[g.roster.ReplicaID()] = g.roster.MaxLevel, g.roster.MaxLevel
	for _, member := range m.Members {
		if _, connected := speak[member.ID]; !connected {
			speak[member.ID] = g.roster.minLevel
		}
		if speak[member.ID] <= now {
			behind = append(behind, member.ID)
		}
		next = min(next, speak[member.ID])
	}
	slices.Sort(behind)
	return next, behind, nil
}
