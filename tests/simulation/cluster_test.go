package simulation

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
)

// A cluster is what one bootstrap has made.
type cluster struct {
	number   int
	name     string
	backup   string // the path of the file that it was restored from
	sum      string // of that backup
	auditors []*auditor
	nodes    []*quorumlock.Node // of an alien cluster
}

// A replica is what the life of a replica has beside its node.
type replica struct {
	cluster *cluster
	address uint64
	handler http.Handler
}

// alienAddress leads to a cluster that is not the callers'.
const alienAddress = 1 << 20

// bootstrap starts all replicas with empty directories.
func (w *world) bootstrap(name, backupFile string) {
	c := &cluster{name: name, backup: backupFile}
	if former := read(w, &w.cluster); former != nil {
		c.number = former.number + 1
	}
	if backupFile != "" {
		text, _ := os.ReadFile(backupFile)
		info, err := backup.Inspect(bytes.NewReader(text))
		if err != nil {
			w.surprise("backup: %v", err)
		}
		c.sum = info.Sum
	}
	for range w.Groups {
		c.auditors = append(c.auditors, w.newAuditor(backupFile != ""))
	}
	w.platform.deploy(c)
	w.note(func() { w.cluster = c })
	for _, p := range w.ofKind(kindReplica) {
		w.startReplica(p)
	}
}

// replicaOptions returns those that are the same on every platform.
func (w *world) replicaOptions(c *cluster) quorumlock.Options {
	return quorumlock.Options{Cluster: c.name, Groups: w.Groups, ElectionTimeout: w.Election, SessionTTL: w.TTL, Restore: c.backup,
		AllowPlaintext: true}
}

// equip sets the options that replicas and clients have in common.
func (w *world) equip(o *quorumlock.Options, l *life) {
	o.Logger = cmp.Or(o.Logger, testenv.Logger(nil))
	o.Owner, o.SessionTTL = l.owner(), w.TTL
	if w.has(quotas) {
		o.Quotas = []quorumlock.Quota{{Holds: quotaHolds}}
	}
	probe.InstallClock(o, l.process.clock, l.process.clock.Trust)
	probe.InstallSchedulingDelay(o, func() time.Duration { return time.Duration(l.process.delay.Load()) })
	probe.Seed(o, l.dice.Uint64())
}

// owner is the name under which a life's locks are shown. A resumed session keeps the name that it had.
func (l *life) owner() string {
	if l.Kind == kindIdentity {
		return l.Process
	}
	return l.Name
}

// replicaID is 0 while an empty directory waits for an id.
func (l *life) replicaID() uint64 { return probe.Self(l.node).Replica }

func (w *world) startReplica(p *process) {
	c, l := read(w, &w.cluster), w.newLife(p)
	o := w.replicaOptions(c)
	w.equip(&o, l)
	if w.has(electionTimeouts) && l.dice.chance(.5) { // as while all are changed in turn
		o.ElectionTimeout /= 2
	}
	if w.has(upgrade) {
		w.chooseRelease(&o, l)
	}
	var err error
	if l.node, err = w.platform.open(l, o); err != nil {
		w.surprise("%s: Open: %v", l.Name, err)
		return
	}
	served := remote.HandlerOptions{Authorize: func(context.Context, remote.Access) error { return nil }} // the callers are on other machines
	if w.has(quotas) {
		served.Quotas = []quorumlock.Quota{{PerSession: true, Holds: quotaHolds}}
	}
	l.replica = &replica{cluster: c, handler: remote.NewHandler(l.node, served)}
	w.note(func() {
		l.replica.address = uint64(len(w.addresses) + 1)
		w.addresses[l.replica.address], p.life = l, l
	})
	recount := func() {
		if w.Reconnect > 0 && read(w, &w.outage) != nil {
			w.countReplicas()
		}
	}
	w.background.Go(func() {
		if l.node.Ready(l.ctx) == nil {
			w.note(func() { l.Ready = w.now() })
			recount()
		}
	})
	w.background.Go(func() {
		if pause(l.ctx, w.Reconnect) {
			recount()
		}
	})
	if w.has(replicaCallers) {
		w.startWorkers(l)
	}
}

// stopReplica ends the present life of a replica. Close may say things to others that a crash does not.
func (w *world) stopReplica(p *process, how exit) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	f := w.begin(stopReplica, "", p.name+": "+string(how))
	w.endReplica(l, how)
	w.finish(f, 0)
	w.note(func() { f.Life = l.Name })
}

func (w *world) endReplica(l *life, how exit) {
	w.endLife(l, how)
	if how == byCrash {
		w.links.SetPaused(l.replica.address, true)
		defer w.platform.crash(l.process)()
	}
	w.closeNode(l, how)
}

// closeNode ends the node of a replica or a client.
func (w *world) closeNode(l *life, how exit) {
	ctx, cancel := context.WithTimeout(w.ctx, w.shutdownTimeout())
	defer cancel()
	var err error
	switch how {
	case byShutdown:
		err = l.node.Shutdown(ctx)
	case byDetach:
		err = l.node.Detach(ctx)
	default:
		err = l.node.Close()
	}
	w.note(func() {
		if l.Gone, l.Clean = w.now(), how == byShutdown && err == nil; err != nil {
			l.Err = err.Error()
		}
	})
	l.stop()
}

// countReplicas records an outage for as long as too few replicas take part. While the members change, one may be too many to lose.
// A replica that has just started cannot stand in for one that stops before it has had the time to connect.
func (w *world) countReplicas() {
	w.counting.Lock()
	defer w.counting.Unlock()
	down := len(w.ofKind(kindReplica)) - len(w.living(kindReplica))
	missing := down + read(w, &w.isolated)
	if missing > 0 {
		missing = max(missing, down+w.connecting()) // an isolated one may be connecting too
	}
	without := 2*missing >= w.Replicas || down > 0 && w.has(changeMembers)
	switch f := read(w, &w.outage); {
	case without && f == nil:
		f = w.begin(outage, "", "")
		w.note(func() { w.outage = f })
	case !without && f != nil:
		w.finish(f, w.aftermath())
		w.note(func() { w.outage = nil })
	}
}

// connecting returns how many replicas are not ready, and have run for less than it may take to connect.
func (w *world) connecting() (n int) {
	for _, l := range w.living(kindReplica) {
		if read(w, &l.Ready) == 0 && w.now() < l.Begun+w.Reconnect {
			n++
		}
	}
	return n
}

// replaceCluster loses all replicas with their disks, and bootstraps another cluster at their addresses.
func (w *world) replaceCluster(e Event, d dice) {
	backup := ""
	if e.Kind == restore {
		if backup = w.takeBackup(d, "backup"); backup == "" {
			return
		}
		pause(w.ctx, e.For) // the backup is not the latest state
	}
	replicas := w.ofKind(kindReplica)
	for _, p := range replicas {
		p.take()
		defer p.give()
	}
	if w.has(fastTier) && d.chance(.5) { // new owners reserve tokens
		for i := range 16 {
			w.sampleToken(d, fmt.Sprint("fast/sample", i), w.Election)
		}
	}
	w.sampleToken(d, "sample", w.Election)
	f := w.begin(e.Kind, "", "")
	for _, p := range replicas {
		w.stopReplica(p, byCrash)
	}
	pause(w.ctx, d.upTo(pick(d, time.Millisecond, w.Election, w.TTL)))
	name := read(w, &w.cluster).name
	w.bootstrap(pick(d, name, name+"-2"), backup)
	first := d.fork()
	w.busy.Go(func() { w.sampleToken(first, "sample", 4*w.TTL+w.grace()) })
	w.finish(f, max(w.longestTTL(), w.grace())+w.longestTTL()+2*time.Second+w.Reconnect) // the cluster waits for a TTL, and so do clients before they follow
}

// sampleToken takes a lock for its token. The last one of a cluster and the first of the next are closest.
func (w *world) sampleToken(d dice, name string, wait time.Duration) {
	if l := w.anyLiving(d, kindReplica); l != nil {
		w.newWorker(l, d).lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: wait}, 1)
	}
}

func (w *world) takeBackup(d dice, file string) (path string) {
	l := w.anyLiving(d, kindReplica)
	if l == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(w.ctx, w.TTL)
	defer cancel()
	var b bytes.Buffer
	if l.node.Ready(ctx) != nil || l.node.Admin().Backup(ctx, &b) != nil {
		return ""
	}
	path = filepath.Join(w.dir, file)
	if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
		w.surprise("backup: %v", err)
		return ""
	}
	return path
}

func (w *world) startAlien() {
	c, log := &cluster{name: pick(newDice(w.Seed, "alien"), "quorumlock", "staging")}, simlog.New(w.Seed, w.Replicas)
	for _, id := range log.IDs() {
		o := w.replicaOptions(c)
		w.useLog(&o, log, id, "")
		o.Owner = fmt.Sprint("alien", id)
		probe.Seed(&o, id)
		n, err := quorumlock.Open(o)
		if err != nil {
			w.surprise("alien cluster: %v", err)
			return
		}
		c.nodes = append(c.nodes, n)
	}
	w.note(func() { w.alien = c })
}

func (w *world) stopAlien() {
	if c := read(w, &w.alien); c != nil {
		for _, n := range c.nodes {
			_ = n.Close()
		}
	}
}

// nodeAt returns the node that listens at an address, or nil.
func (w *world) nodeAt(address uint64) lab.Server {
	w.mu.Lock()
	defer w.mu.Unlock()
	if address == alienAddress {
		return door.Core(w.alien.nodes[0])
	}
	if l := w.addresses[address]; l != nil && l.Gone == 0 {
		return door.Core(l.node)
	}
	return nil
}
