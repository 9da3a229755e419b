package simulation

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
)

// runWithoutCallers starts a replica that is no process of the world.
func (w *realPlatform) runWithoutCallers(m *machine, on *disk) (stop func()) {
	o := w.replicaOptions(on.of.cluster)
	o.Owner = filepath.Base(on.dir)
	m.place(&o, on)
	ctx, cancel := context.WithCancel(w.ctx)
	node, err := w.run(ctx, o.Owner, o, m, on, simlog.NewClock(1000))
	if err != nil {
		// A disk of a former cluster that never formed has nothing that tells it from a wiped one.
		blank := errors.Is(err, quorumlock.ErrWiped) && on.of.cluster != read(w.world, &w.cluster) && !w.wasReady(on)
		if removed := on.replaced && errors.Is(err, quorumlock.ErrRemoved); !removed && !blank {
			w.surprise("%s: Open: %v", o.Owner, err)
		}
		return cancel
	}
	return func() {
		cancel()
		_ = node.Close()
	}
}

// wasReady reports whether a replica has ever been ready on a disk.
func (w *realPlatform) wasReady(on *disk) (yes bool) {
	w.note(func() {
		yes = on.of.number < 0 || slices.ContainsFunc(w.history.Lives, func(l *Life) bool { return l.Disk == filepath.Base(on.dir) && l.Ready != 0 })
	})
	return yes
}

// startAll runs all replicas of a deployment without callers, and waits until they have met.
func (w *realPlatform) startAll(dep *deployment) (stops []func()) {
	for _, m := range dep.machines {
		stops = append(stops, w.runWithoutCallers(m, m.disk))
	}
	if dep.backup != "" {
		pause(w.ctx, w.longestTTL()) // a restore waits for the leases in its backup
	}
	if !w.awaitOrGiveUp(func() bool { return w.isWhole(dep.number) }) {
		w.surprise("cluster %d does not bootstrap", dep.number)
	}
	pause(w.ctx, 3*w.base())
	return stops
}

// runBriefly bootstraps a cluster, and stops it.
func (w *realPlatform) runBriefly(dep *deployment) {
	for _, stop := range w.startAll(dep) {
		stop()
	}
}

// A neighbor is a second cluster on the same network, with the same name and ids.
type neighbor struct {
	*deployment
	stops []func() // of its replicas; an event that has a process of the world may use the one with the same number
}

func (n *neighbor) stop() {
	for _, stop := range n.stops {
		stop()
	}
}

// startNeighbor bootstraps the neighbor, which may be restored from a backup of the callers' cluster.
func (w *realPlatform) startNeighbor() {
	defer close(w.neighborUp)
	d, c := newDice(w.Seed, "neighbor"), &cluster{number: -2, name: "quorumlock"}
	if d.chance(.25) && w.awaitOrGiveUp(w.established) {
		c.backup = w.takeBackup(d, "backup for the neighbor")
	}
	n := &neighbor{deployment: w.newDeployment(c, w.newMachines("staging"), d.chance(.5))}
	n.stops = w.startAll(n.deployment)
	w.note(func() { w.neighbor = n })
}

// reuseAddress stops a replica of one cluster, and has its name or its IP address lead to a replica of the other for a while.
func (w *realPlatform) reuseAddress(e Event, d dice, p *process) {
	n, ours := read(w.world, &w.neighbor), w.machineOf(p)
	theirs := n.machines[p.id-1]
	pass := func(from, to *machine) {
		if ip := from.host.IP(); d.chance(.5) {
			from.host.Renumber()
			to.host.Take(ip)
		} else {
			w.publish(from, to.host.IP())
		}
		pause(w.ctx, e.For)
	}
	if d.chance(.4) { // this is no fault of the callers' cluster
		n.stops[p.id-1]()
		pass(theirs, pick(d, ours, pick(d, w.machines...)))
		w.publish(theirs, theirs.host.IP())
		n.stops[p.id-1] = w.runWithoutCallers(theirs, theirs.disk)
		return
	}
	w.stopReplica(p, pick(d, byCrash, byClose, byShutdown))
	w.countReplicas()
	pass(ours, pick(d, theirs, pick(d, n.machines...)))
	w.startReplica(p)
	w.countReplicas()
}
