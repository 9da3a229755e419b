package simulation

import (
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock"
)

// These events deploy other options to all replicas of a cluster with Peers.

// withAll gives the replicas to an event once no other event has any of them, if they are whole then.
func (w *realPlatform) withAll(do func(replicas []*process)) {
	replicas := w.ofKind(kindReplica)
	for _, p := range replicas {
		p.take()
		defer p.give()
	}
	if w.established() && w.awaitStep(func() bool { return w.isWhole(read(w.world, &w.cluster).number) }) {
		do(replicas)
	}
}

// awaitStep polls until done reports true, or the recovery time has passed since the name servers last failed. No other fault
// can happen to replicas that one event has.
func (w *realPlatform) awaitStep(done func() bool) bool {
	for since := w.now(); !done(); pause(w.ctx, w.pollInterval()) {
		w.note(func() {
			for _, f := range w.history.Faults {
				if f.Kind == badNames {
					since = max(since, min(f.To, w.now()))
				}
			}
		})
		if w.now() > since+w.recoveryTime() {
			return false
		}
	}
	return true
}

// useWrongDir runs all replicas on empty directories, which bootstrap a cluster of their own, and rolls that back.
func (w *realPlatform) useWrongDir(d dice, replicas []*process) {
	var right []*disk
	for _, p := range replicas {
		w.stopReplica(p, pick(d, byCrash, byShutdown))
		w.countReplicas()
		right = append(right, w.machineOf(p).disk)
	}
	f := w.begin(wrongDir, "", "")
	w.runBriefly(w.newDeployment(&cluster{number: -3, name: right[0].of.name}, w.machines, true))
	for i, p := range replicas {
		m := w.machineOf(p)
		m.disk, m.retired[len(m.retired)-1] = right[i], m.disk
		w.startReplica(p)
		pause(w.ctx, d.upTo(w.Election))
	}
	w.countReplicas()
	w.finish(f, w.aftermath())
	w.sampleToken(d, "sample", w.recoveryTime())
}

// resize shortens the list from five addresses to three, and lengthens it again. The list and the number of processes change in
// either order, and a restart may lose the disk while the cluster can spare it.
func (w *realPlatform) resize(d dice, replicas []*process) {
	f, dep := w.begin(resize, "", ""), w.machines[0].disk.of
	defer func() { w.finish(f, w.aftermath()) }()
	replicas = slices.Clone(replicas)
	d.Shuffle(len(replicas), func(i, j int) { replicas[i], replicas[j] = replicas[j], replicas[i] })
	kept, extra := replicas[:3], replicas[3:]
	stopExtra := func() {
		for _, p := range extra {
			w.stopReplica(p, pick(d, byCrash, byShutdown))
		}
		w.countReplicas()
	}
	startExtra := func() {
		for _, p := range extra {
			w.wipe(p)
			w.startReplica(p)
		}
	}
	list := func(listed []*process) {
		w.note(func() {
			dep.machines = nil
			for _, p := range listed {
				dep.machines = append(dep.machines, w.machineOf(p))
			}
		})
	}

	list(kept)
	if d.chance(.5) {
		stopExtra()
		w.roll(d, kept, 0)
	} else {
		w.roll(d, kept, .3)
		stopExtra()
	}
	w.expectVoters(kept)

	list(replicas)
	if d.chance(.5) {
		startExtra()
		w.roll(d, kept, .3)
	} else {
		w.roll(d, kept, .3)
		startExtra()
	}
	w.expectVoters(replicas)
	w.countReplicas()
}

// wipe gives a stopped replica an empty directory, for good.
func (w *realPlatform) wipe(p *process) {
	m := w.machineOf(p)
	w.note(func() {
		m.disk.replaced = true
		w.replaceDisk(m, m.disk.of, 0)
	})
}

// roll restarts replicas in turn, and waits for each to be ready. Each loses its disk with some chance.
func (w *realPlatform) roll(d dice, replicas []*process, wipes float64) {
	for _, p := range replicas {
		w.stopReplica(p, pick(d, byCrash, byShutdown))
		if d.chance(wipes) {
			w.wipe(p)
		}
		w.startReplica(p)
		if l := read(w.world, &p.life); l != nil && !w.awaitStep(func() bool { return read(w.world, &l.Ready) != 0 }) {
			w.surprise("%s is not ready in a rolling update: %s", l.Name, l.node.Status().Health)
		}
	}
}

// expectVoters waits until these replicas are healthy, and the only voters.
func (w *realPlatform) expectVoters(replicas []*process) {
	var want []string
	for _, p := range replicas {
		want = append(want, w.machineOf(p).address())
	}
	slices.Sort(want)
	wrong := ""
	if !w.awaitStep(func() bool {
		return !slices.ContainsFunc(replicas, func(p *process) bool {
			l := read(w.world, &p.life)
			if l == nil {
				return false // Open has failed, which is on record
			}
			s := l.node.Status()
			wrong = fmt.Sprintf("%s has the voters %v, and says %q and %q", l.Name, s.Voters, s.Health, s.Warnings)
			return s.Health.Level != quorumlock.HealthOK || !slices.Equal(slices.Sorted(maps.Values(s.Voters)), want)
		})
	}) {
		w.surprise("the list is %v, and %s", want, wrong)
	}
}
