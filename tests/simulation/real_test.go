package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A realPlatform runs production's engine, transport, discovery and log store over a simulated network. The world's mutex guards
// its fields.
type realPlatform struct {
	*world
	net      *simnet.Network
	machines []*machine // of the callers' cluster, in the order of the processes

	neighbor  *neighbor                // nil without reused addresses
	owners    map[[16]byte]*deployment // of the storages
	lastID    uint64                   // that the operator has given to a replica
	oldDisks  int                      // that are attached
	lostDisks int                      // that are not replaced yet

	neighborUp chan struct{} // closed once it is there
	naming     chan struct{} // has a token while an event has the name servers to itself
}

func newRealPlatform(world *world) platform {
	w := &realPlatform{world: world, owners: make(map[[16]byte]*deployment), lastID: 100,
		neighborUp: make(chan struct{}), naming: make(chan struct{}, 1)}
	w.net = simnet.New(simnet.Config{UserTimeout: 3 * w.base(), KeepAlive: 19 * time.Second}) // as the transport sets them
	w.machines = w.newMachines("production")
	if w.has(formerCluster) {
		w.runBriefly(w.newDeployment(&cluster{number: -1, name: "quorumlock"}, w.machines, newDice(w.Seed, "former").chance(.5)))
	}
	return w
}

func (w *realPlatform) machineOf(p *process) *machine { return w.machines[p.id-1] }

func (w *realPlatform) deploy(c *cluster) {
	migrates := w.has(membersFirst) && c.number == 0
	dep := w.newDeployment(c, w.machines, w.has(byPeers) && !migrates)
	if migrates {
		w.runBriefly(dep)
		dep.usePeers()
	}
	pause(w.ctx, -w.now()) // the rest of the prelude
	f := w.begin(healing, "", "bootstrap")
	w.busy.Go(func() {
		w.awaitOrGiveUp(func() bool {
			present := read(w.world, &w.cluster) // nil until the first deploy has returned
			return w.isWhole(c.number) || present != nil && present.number > c.number
		})
		w.finish(f, 0)
	})
	if w.has(reuseAddress) && c.number == 0 {
		w.busy.Go(w.startNeighbor)
	}
}

func (w *realPlatform) open(l *life, o quorumlock.Options) (*quorumlock.Node, error) {
	m := w.machineOf(l.process)
	if w.has(newAddresses) {
		m.host.Renumber()
	}
	w.publish(m, m.host.IP())
	m.place(&o, m.disk)
	w.note(func() { l.Disk = filepath.Base(m.disk.dir) })
	probe.InstallClock(&o, l.process.clock, l.process.clock.Trust)
	return w.run(l.ctx, l.Name, o, m, m.disk, l.process.clock)
}

// run opens a replica, and monitors it until ctx ends or it is closed.
func (w *realPlatform) run(ctx context.Context, name string, o quorumlock.Options, m *machine, on *disk, clock *simlog.Clock) (*quorumlock.Node, error) {
	if w.has(frequentSnapshots) {
		probe.Tune(&o, probe.Level(o), 100)
	}
	o.Logger = slog.New(slog.NewTextHandler(logWriter{w.world, name}, &slog.HandlerOptions{Level: logLevel(), ReplaceAttr: withoutTime}))
	if on.of.number <= 0 { // no cluster with callers came before it
		probe.SkipGrace(&o)
	}
	probe.SetOpener(&o, w.opener(on.of))
	node, err := quorumlock.Open(o)
	if err == nil {
		w.monitor(ctx, &Run{Name: name, Machine: m.name, Cluster: on.of.number, Replaced: on.replaced}, node, on, clock)
	}
	return node, err
}

// A logWriter adds the lines of a replica to the history.
type logWriter struct {
	*world
	name string
}

func (w logWriter) Write(line []byte) (int, error) {
	text := fmt.Sprintf("at %v: %s: %s", w.now(), w.name, strings.TrimSpace(string(line)))
	w.note(func() { w.history.Log = append(w.history.Log, text) })
	return len(line), nil
}

// debugVar, if set, adds the replicas' Debug lines to a saved history.
const debugVar = "QUORUMLOCK_DEBUG"

func logLevel() slog.Level {
	if os.Getenv(debugVar) != "" {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

// crash leaves the host silent until a replica is placed on it again.
func (w *realPlatform) crash(p *process) (closed func()) {
	m := w.machineOf(p)
	m.crashed.Store(true)
	m.host.Crash()
	return func() { m.crashed.Store(false) }
}

func (w *realPlatform) cut(p *process) (heal func()) { return w.sever(p, w.machines, w.net.Partition) }

// sever applies a cut to the paths from one replica to some others.
func (w *realPlatform) sever(p *process, from []*machine, cut func(a, b *simnet.Host) (heal func())) (heal func()) {
	var heals []func()
	for _, other := range from {
		if m := w.machineOf(p); other != m {
			heals = append(heals, cut(m.host, other.host))
		}
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// The timers of the engine and the transport do not use the process's clock, so only their bytes are held.
func (w *realPlatform) freeze(p *process, yes bool) { w.machineOf(p).host.Freeze(yes) }
func (w *realPlatform) stall(p *process, yes bool)  { w.freeze(p, yes) }

func (w *realPlatform) happen(e Event, d dice) {
	switch e.Kind {
	case moveLeader:
		w.moveLeader(d)
	case badNames:
		w.disturbNames(e, d)
	case resize:
		w.withAll(func(replicas []*process) { w.resize(d, replicas) })
	case wrongDir:
		w.withAll(func(replicas []*process) { w.useWrongDir(d, replicas) })
	case reuseAddress:
		<-w.neighborUp
		w.withOne(d, func(p *process) { w.reuseAddress(e, d, p) }, kindReplica)
	default:
		disturb := map[feature]func(Event, dice, *process){
			cut: w.partition, mute: w.partition, apart: w.partition, congestion: w.congest, swallow: w.swallow,
			stuckDisk: w.stickDisk, loseDisk: w.loseDisk, oldDisk: w.attachOldDisk, damage: w.damageDirectory,
		}[e.Kind]
		w.withOne(d, func(p *process) { disturb(e, d, p) }, kindReplica)
	}
}

func (w *realPlatform) moveLeader(d dice) {
	from, to, group := w.anyLiving(d, kindReplica), w.anyLiving(d, kindReplica), d.IntN(w.Groups)
	if from != nil && to != nil {
		ctx, cancel := context.WithTimeout(w.ctx, w.TTL)
		defer cancel()
		_ = from.node.Admin().TransferLeadership(ctx, to.replicaID(), group)
	}
}

func (w *realPlatform) awaitRecovery() {
	for w.calmFrom() > w.now() && pause(w.ctx, w.pollInterval()) {
	}
	w.awaitOrGiveUp(func() bool { return w.isWhole(read(w.world, &w.cluster).number) })
}

// isWhole reports whether the latest polls found all voters of a cluster at work.
func (w *realPlatform) isWhole(cluster int) (yes bool) {
	w.note(func() { yes = w.history.notWholeAt(w.now(), cluster) == "" })
	return yes
}

// awaitOrGiveUp polls until done reports true, or the cluster has had its time to recover from the last disturbance. The checker
// objects to the latter.
func (w *realPlatform) awaitOrGiveUp(done func() bool) bool {
	for since := w.now(); !done(); pause(w.ctx, w.pollInterval()) {
		if since = max(since, min(w.calmFrom(), w.now())); w.now() > since+w.recoveryTime()+w.Election {
			return false
		}
	}
	return true
}

func (w *realPlatform) close() {
	if n := read(w.world, &w.neighbor); n != nil {
		n.stop()
	}
}
