package simulation

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock"
)

// stickDisk holds up the writes to a replica's log.
func (w *realPlatform) stickDisk(e Event, _ dice, p *process) {
	f, disk := w.begin(stuckDisk, "", p.name), w.machineOf(p).disk
	disk.Stall()
	pause(w.ctx, e.For)
	disk.Resume()
	w.finish(f, w.aftermath())
}

// established reports whether the present cluster has been whole. Before that, its replicas cannot tell a former cluster at their
// addresses from their own, and a lost disk may be one of a bare majority: see docs/design/membership.md.
func (w *realPlatform) established() (yes bool) {
	w.note(func() {
		for _, f := range w.history.Faults {
			if f.Kind == healing && f.Note == "bootstrap" {
				yes = f.To != never
			}
		}
	})
	return yes
}

// loseDisk gives a replica an empty directory, unless that would leave no majority of disks. With Peers it heals, and otherwise an
// operator replaces it.
func (w *realPlatform) loseDisk(e Event, d dice, p *process) {
	former, spare := read(w.world, &p.life), w.established()
	w.note(func() {
		if spare = spare && former != nil && 2*(w.lostDisks+1) < w.Replicas; spare {
			w.lostDisks++
		}
	})
	if !spare {
		return
	}
	m, f := w.machineOf(p), w.begin(loseDisk, "", p.name)
	w.stopReplica(p, pick(d, byCrash, byShutdown))
	w.countReplicas()
	pause(w.ctx, pick(d, 0, e.For))
	lost := m.disk
	w.note(func() { w.lastID++; w.replaceDisk(m, lost.of, w.lastID) })
	w.startReplica(p)
	w.isolate(1) // it has no vote yet
	w.finish(f, 0)

	f = w.begin(healing, "", p.name)
	if !lost.of.byPeers {
		w.administer(d, p, func(ctx context.Context, l *life) error {
			return l.node.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: lost.id, ID: m.disk.id, Address: m.address()})
		})
	}
	l := read(w.world, &p.life)
	if lost.replaced = w.awaitOrGiveUp(func() bool { return l != nil && read(w.world, &l.Ready) != 0 }); lost.replaced {
		w.note(func() { w.lostDisks-- })
	}
	w.isolate(-1)
	w.finish(f, w.aftermath())
}

// attachOldDisk runs a replica's machine for a while on a disk that was replaced, or that a former cluster has left.
func (w *realPlatform) attachOldDisk(e Event, d dice, p *process) {
	m := w.machineOf(p)
	if len(m.retired) == 0 || !w.established() {
		return
	}
	old, minority := pick(d, m.retired...), false
	w.note(func() { // a quorum of a former cluster's disks revives it, and an empty directory cannot tell it from its own
		if minority = 2*(w.oldDisks+1) <= w.Replicas; minority {
			w.oldDisks++
		}
	})
	if !minority {
		return
	}
	defer w.note(func() { w.oldDisks-- })
	f := w.begin(oldDisk, "", fmt.Sprintf("%s, of cluster %d", p.name, old.of.number))
	w.stopReplica(p, byClose)
	w.countReplicas()
	stop := w.runWithoutCallers(m, old)
	pause(w.ctx, e.For)
	stop()
	w.startReplica(p)
	w.countReplicas()
	w.finish(f, w.aftermath())
}
