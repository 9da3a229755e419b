package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

func (p *Plan) upgradesTogether() bool { return p.has(upgrade) && p.UpgradeAt > 0 }

// chooseRelease decides which release a life of a replica runs. There are three kinds of upgrade:
//
//   - From below the floor, all replicas are stopped first, and this release opens what they have stored.
//   - From the floor, replicas restart one by one, and some are rolled back.
//   - From level 10, they may also restart one by one with 10 as their floor, so the leader raises the level. That is how
//     the level after the floor will come.
func (w *world) chooseRelease(o *quorumlock.Options, l *life) {
	oldFloor := byte(10) // the imitation serves clients and the fast tier only from this level on
	if w.beginsBelow(oldFloor) {
		oldFloor = wire.OldestVersion
	}
	isFirst := l.process.lives == 1 && l.process.id <= uint64(w.Replicas)
	switch {
	case w.upgradesTogether():
		if !proc.IsClosed(w.upgraded) {
			probe.Imitate(o, oldFloor, w.FirstLevel)
		}
	case isFirst:
		probe.Imitate(o, oldFloor, w.FirstLevel)
	case w.beginsBelow(wire.FloorVersion), newDice(w.Seed, "rollback of "+l.Name).chance(.3):
		probe.Imitate(o, oldFloor, wire.Version)
	}
}

// upgradeTogether stops all replicas, and starts them as this release. One may stay down while the others raise the level.
func (w *world) upgradeTogether() {
	d := newDice(w.Seed, "upgrade together")
	pause(w.ctx, w.UpgradeAt)
	replicas := w.ofKind(kindReplica)
	for _, p := range replicas {
		p.take()
		defer p.give()
	}
	late := pick(d, replicas...)
	w.awaitHold(late, d)
	for _, p := range replicas {
		w.stopReplica(p, pick(d, byCrash, byClose, byShutdown))
		w.countReplicas()
	}
	close(w.upgraded)
	for _, p := range replicas {
		if p != late {
			w.startReplica(p)
			w.countReplicas()
		}
	}
	pause(w.ctx, d.upTo(pick(d, time.Millisecond, w.TTL, 2*w.TTL)))
	w.startReplica(late)
	w.countReplicas()
}

// Upgrades are rare, so the fixed seeds of TestSimulation do not begin from every release, nor have every kind of upgrade.
func TestUpgradeFromEachRelease(t *testing.T) {
	t.Parallel()
	run := func(level byte, together bool) {
		seed := uint64(100) // above those of TestSimulation
		for p := newPlan(seed); p.FirstLevel != level || p.upgradesTogether() != together; p = newPlan(seed) {
			seed++
		}
		t.Run(fmt.Sprintf("level=%d/together=%t/seed=%d", level, together, seed), func(t *testing.T) {
			for _, v := range check(play(t, newPlan(seed))) {
				t.Error(v)
			}
		})
	}
	for _, level := range releasedLevels {
		run(level, level < wire.FloorVersion)
	}
	run(10, false /* together */)
}
