package simulation

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	engine "github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A fleet runs identical instances with Options.Discover. It is no platform, because a world has a fixed set of replicas
// and audits one log, while instances choose their replicas and found new clusters. The world's mutex guards its fields,
// and those of its pods.
type fleet struct {
	*world
	net      *simnet.Network
	spare    []*simnet.Host // for later pods
	pods     []*pod         // oldest first; some may not be listed yet
	created  int
	listings []listing // oldest first
	troubles []*listTrouble

	credentials   credentials // for later pods
	listsPromptly bool        // see listPromptly

	slowness     atomic.Pointer[slowness]
	trap         atomic.Pointer[trap]
	refusedDials atomic.Pointer[map[dialPath]bool]

	claimant *process // the last one that has sprung a trap for claimOfRequest

	firstServed map[string]moment // by cluster ID; only pollHealth uses it
}

// A pod is an address, at which one life of an instance runs after the other.
type pod struct {
	*process
	host    *simnet.Host
	address string
	dir     string
	zone    string
	started moment // of its latest process
	taken   bool   // an event has it to itself
	disk    *lab.FailingDisk
	cache   *lab.CachedDisk // below disk
	mounts  int             // how often its volume was mounted again

	access *lab.ProcessDisk // of its latest process to disk

	listingDelay time.Duration // from the start of its first process
	listingDue   moment        // 0 until that start
	publishedAt  moment        // 0 until it is listed

	isIll, isFrozen bool // see illnesses

	roundTrip time.Duration // of its host, outside a burst

	bootID   string
	bootedAt time.Duration // by its clock, which runs on across restarts

	staysListed  bool // it runs with that option
	netNamespace uint64
	credentials  credentials

	mayFound    bool     // it runs without Join
	isOperators bool     // an operator has started it, and seen to its list
	misledAt    moment   // of its latest wrong answer
	witness     *witness // of its latest process
}

// playInstances plays a plan of instances in a bubble of its own.
func playInstances(t *testing.T, p *Plan) *History {
	h := &History{Plan: p}
	dir := t.TempDir()
	synctest.Test(t, func(*testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		h.Start = time.Now().Add(-1).UTC()
		w := newFleet(ctx, h, dir, simnet.New(simnet.Config{UserTimeout: 3 * p.Election, KeepAlive: 19 * time.Second})) // as the transport sets them
		w.planCronJobs()
		stopSpread := w.driveSpread()
		var operator sync.WaitGroup
		operating, dismiss := context.WithCancel(ctx)
		if p.has(join) {
			operator.Go(func() { w.operate(operating) })
		}
		if p.has(onCall) {
			w.startRequests()
		}
		w.background.Go(w.pollHealth)
		operator.Go(func() { w.runBursts(operating) })
		operator.Go(func() { w.runTrials(operating) })
		switch {
		case p.has(kubernetes):
			w.playDeployment()
		case p.has(changingLoads):
			w.playRounds()
		default:
			w.startEvents()
		}
		w.busy.Wait()
		pause(w.ctx, detectionTime*p.Election)
		for end := w.now() + p.instancesRecoveryTime() + p.atMost(stopTime) + 2*p.Election; w.healthProblem() != "" && w.now() < end; {
			pause(w.ctx, p.Election)
		}
		w.awaitBalance()
		stopSpread()
		dismiss()
		operator.Wait()
		w.probeInstances()
		w.awaitCronJobs()
		w.closeAll(cancel)
	})
	return h
}

// startEvents starts the first instances, the remote clients and the events, which may overlap.
func (w *fleet) startEvents() {
	w.busy.Go(w.addFirstInstances)
	if w.has(clients) {
		for id := range uint64(numRemoteClients) {
			client := w.addProcess(kindClient, id+1)
			w.busy.Go(func() { w.runRemoteClient(client) })
		}
	}
	for _, e := range w.Events {
		w.busy.Go(func() {
			pause(w.ctx, e.At-w.now())
			w.happen(e)
		})
	}
}

func (w *fleet) addFirstInstances() {
	defer w.finish(w.begin(scale, "", "the first instances"), 0)
	w.add(newDice(w.Seed, "first instances"), w.Replicas)
}

func newFleet(ctx context.Context, h *History, dir string, network *simnet.Network) *fleet {
	return &fleet{world: &world{Plan: h.Plan, dir: dir, start: h.Start, ctx: ctx, history: h}, net: network, listings: []listing{{}}, firstServed: make(map[string]moment),
		credentials: h.Plan.firstCredentials()}
}

// closeAll ends all processes, and waits for the fleet's goroutines. cancel is that of its context.
func (w *fleet) closeAll(cancel context.CancelFunc) {
	for _, l := range w.living(kindClient, kindInstance) {
		w.endLife(l, byClose)
		l.stop()
		_ = l.node.Close()
	}
	cancel()
	w.busy.Wait()
	w.background.Wait()
}

// schedule creates a pod, which is the caller's until it is given back.
func (w *fleet) schedule(d dice) *pod {
	var host *simnet.Host
	w.note(func() {
		for len(w.spare) < 2*maxInstances { // drawn at random, so that any instance may have the lowest address
			w.spare = append(w.spare, w.net.NewHost(""))
		}
		i := d.IntN(len(w.spare))
		host, w.spare = w.spare[i], slices.Delete(slices.Clone(w.spare), i, i+1)
	})
	return w.scheduleOn(d, host)
}

func (w *fleet) scheduleOn(d dice, host *simnet.Host) *pod {
	cache := lab.NewCachedDisk(lab.MachineDisk)
	p := &pod{host: host, taken: true, disk: lab.NewFailingDisk(cache), cache: cache, mayFound: !w.has(join)}
	var id int
	w.note(func() {
		w.created++
		id = w.created
		p.credentials = w.credentials
	})
	p.process = w.addProcess(kindInstance, uint64(id))
	p.address, p.dir = netip.AddrPortFrom(p.host.IP(), 7000).String(), filepath.Join(w.dir, p.name)
	p.bootID = pick(newDice(w.Seed, "machine of "+p.name), "a", "b", p.name)
	p.staysListed = w.has(staysListed) && (!w.has(mixedOptions) || newDice(w.Seed, "options of "+p.name).chance(.5))
	p.netNamespace = 1
	p.listingDelay = w.drawListingDelay(newDice(w.Seed, "listing of "+p.name))
	p.roundTrip = d.upTo(pick(d, time.Millisecond, 20*time.Millisecond))
	if p.host.SetRoundTrip(p.roundTrip); w.has(zones) {
		p.zone = pick(d, "a", "b", "c")
	}
	w.note(func() { w.setPods(append(slices.Clone(w.pods), p)) })
	return p
}

// add starts n new pods.
func (w *fleet) add(d dice, n int) (added []*pod) {
	for range n {
		added = append(added, w.schedule(d))
	}
	w.startPods(d, added)
	return added
}

// startPods starts new pods within two seconds, and gives them back.
func (w *fleet) startPods(d dice, pods []*pod) {
	inParallel(d, pods, func(d dice, p *pod) {
		pause(w.ctx, d.upTo(pick(d, 10*time.Millisecond, 2*time.Second)))
		w.startInstance(p)
		w.giveBack(p)
	})
}

func inParallel(d dice, pods []*pod, do func(dice, *pod)) {
	var all sync.WaitGroup
	for _, p := range pods {
		own := d.fork()
		all.Go(func() { do(own, p) })
	}
	all.Wait()
}

func (w *fleet) startInstance(p *pod) {
	l := w.newLife(p.process)
	o := quorumlock.Options{Discover: w.discoverFor(p, l.dice.fork()), Dir: p.dir, Owner: l.Name, Zone: p.zone, Groups: w.Groups,
		ElectionTimeout: w.Election, SessionTTL: w.TTL, Join: !p.mayFound, StaysListed: p.staysListed,
		Secrets: p.credentials.secrets, AllowPlaintext: p.credentials.allowPlaintext}
	o.Logger = slog.New(slog.NewTextHandler(logWriter{w.world, l.Name + " " + p.address}, &slog.HandlerOptions{Level: logLevel(), ReplaceAttr: withoutTime}))
	if w.has(addressOption) {
		o.Address = p.address
	}
	probe.AllowSimulatedNetwork(&o)
	probe.Install(&o, &lab.Hardware{Listen: p.host.Listen, Dial: w.dialFor(p), Lookup: p.host.Lookup})
	w.installDisk(&o, p)
	bootedAt := p.bootedAt
	probe.InstallClock(&o, p.clock, func() time.Duration { return p.clock.Trust() - bootedAt })
	probe.Overrides(&o).Platform.BootID = p.bootID
	probe.Overrides(&o).Platform.NetNamespace = p.netNamespace
	if !w.has(syncedLogs) { // as without Dir, but Close, which ends a killed process here, would remove a temporary directory
		mount := fmt.Sprint("mount ", p.mounts)
		probe.Overrides(&o).Platform.MountID = func(string) string { return mount }
	}
	probe.Seed(&o, l.dice.Uint64())
	probe.Overrides(&o).Platform.InterfaceAddrs = func() ([]net.Addr, error) {
		return []net.Addr{&net.IPNet{IP: p.host.IP().AsSlice(), Mask: net.CIDRMask(16, 32)}}, nil
	}
	p.host.Boot()
	w.note(func() {
		p.started, p.witness = w.now(), &witness{namedAt: make(map[string]moment), unawareAt: w.now(), listedAt: w.now()}
	})
	w.logf("%s starts", l.Name)
	w.listAfterDelay(p)
	node, err := quorumlock.Open(o)
	if err != nil {
		w.surprise("%s does not open: %v", l.Name, err)
		return
	}
	w.note(func() { l.node, l.Disk, p.life = node, filepath.Base(p.dir), l })
	w.startProgram(l)
}

// installDisk gives the next process of a pod its access to the pod's disk, and observes what the process does there.
func (w *fleet) installDisk(o *quorumlock.Options, p *pod) {
	access := lab.NewProcessDisk(p.disk, func() time.Duration { return w.fsyncTime(p) })
	p.access = access
	platform := &probe.Overrides(o).Platform
	platform.Disk = access
	platform.WrapFiles = access.Wrap
	platform.BeforePeerWrite = func() {
		p.disk.AwaitSync()
		_ = access.AwaitSyncs(2) // of the file and its directory; after a kill, killDisk undoes the write
	}
	probe.SetOpener(o, func(c engine.Config, machines []raft.StateMachine, events raft.Events) (host raft.Host, id raft.Identity, err error) {
		if len(c.Members) > 0 {
			w.onFounding(p)
		} else if c.Join {
			w.onStep(joinStart)
		}
		access.Undelayed(func() { host, id, err = engine.Open(c, machines, events) })
		if err != nil {
			return nil, id, err
		}
		return watchedHost{host, host.(raft.ScheduledHost), w}, id, nil
	})
}

// stopInstance ends the process of a pod, which stays listed. Its host then either refuses connections or is silent.
func (w *fleet) stopInstance(d dice, p *pod, how exit) {
	if how == byCrash && d.chance(.3) {
		p.host.Kill()
	}
	if w.endProcess(p, how); d.chance(.5) {
		p.host.Boot()
	}
}

// endProcess ends the process of a pod, if it has one, and leaves its host silent.
func (w *fleet) endProcess(p *pod, how exit) {
	l := read(w.world, &p.life)
	if l == nil {
		return
	}
	w.endLife(l, how)
	w.logf("%s ends by %s", l.Name, how)
	var err error
	if how == byShutdown {
		if !slices.ContainsFunc(w.living(kindInstance), func(other *life) bool { return other.node.Status().Ready }) {
			defer w.finish(w.begin(lastShutdown, "", p.name), 0)
		}
		l.stop()
		l.jobs.Wait()
		ctx, cancel := context.WithTimeout(w.ctx, 4*w.TTL)
		defer cancel()
		if w.has(signalContext) {
			cancel()
		}
		err = l.node.Shutdown(ctx)
		pause(w.ctx, 50*time.Millisecond) // the kernel delivers the last bytes
	}
	p.host.Crash()
	if how == byCrash {
		defer w.killDisk(p)()
	}
	l.stop()
	defer time.AfterFunc(1, p.clock.Thaw).Reset(0) // Close waits for the goroutines of a frozen process
	_ = l.node.Close()
	w.note(func() {
		if l.Gone, l.Clean = w.now(), how == byShutdown && err == nil; err != nil {
			l.Err = err.Error()
		}
	})
}

// unlist removes a pod whose process has ended, with deadListed up to 40 s later.
func (w *fleet) unlist(d dice, p *pod) {
	remove := func() {
		p.host.Crash()
		w.note(func() { w.setPods(without(w.pods, p)) })
	}
	if !w.has(deadListed) || d.chance(.5) {
		remove()
		return
	}
	f, delay := w.begin(deadListed, "", p.name), d.upTo(pick(d, 5*time.Second, 40*time.Second))
	w.busy.Go(func() {
		pause(w.ctx, delay)
		remove()
		w.finish(f, 0)
	})
}

func without(pods []*pod, these ...*pod) []*pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *pod) bool { return slices.Contains(these, p) })
}

func split[T any](all []T, match func(T) bool) (matching, others []T) {
	for _, v := range all {
		if match(v) {
			matching = append(matching, v)
		} else {
			others = append(others, v)
		}
	}
	return matching, others
}

// running returns the pods that have a process, in random order.
func (w *fleet) running(d dice) (pods []*pod) {
	w.note(func() { pods = slices.DeleteFunc(slices.Clone(w.pods), func(p *pod) bool { return p.life == nil }) })
	d.fork().Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	return pods
}

// take reserves up to n of the pods that no other event has.
func (w *fleet) take(pods []*pod, n int) (taken []*pod) {
	w.note(func() {
		for _, p := range pods {
			if !p.taken && len(taken) < n {
				p.taken, taken = true, append(taken, p)
			}
		}
	})
	return taken
}

func (w *fleet) giveBack(p *pod) { w.note(func() { p.taken = false }) }

// logf adds a line to the log of the instances.
func (w *fleet) logf(format string, args ...any) {
	fmt.Fprintf(logWriter{w.world, "platform"}, format, args...)
}

// await polls a condition for up to limit, and reports whether it was met.
func (w *fleet) await(limit time.Duration, isMet func() bool) bool {
	for end := w.now() + limit; !isMet(); {
		if w.now() >= end || !pause(w.ctx, w.Election/2) {
			return false
		}
	}
	return true
}

func (w *fleet) pollHealth() {
	for hasShortfall := false; pause(w.ctx, w.Election); {
		hasShortfall = w.pollVoters(hasShortfall)
		if w.has(wrongList) || w.has(forcedDelete) {
			w.auditEvidence()
		}
		problem := w.healthProblem()
		w.note(func() {
			polls := &w.history.Polls
			if n := len(*polls); n == 0 || ((*polls)[n-1].Problem == "") != (problem == "") {
				*polls = append(*polls, &Poll{From: w.now()})
			}
			last := (*polls)[len(*polls)-1]
			last.To, last.Problem = w.now(), problem
		})
	}
}

// healthProblem returns "" if all instances are ready in one cluster, whose voters are as many of them as may vote.
func (w *fleet) healthProblem() string {
	lives := w.living(kindInstance)
	if len(lives) == 0 {
		return "no instance runs"
	}
	first, voting := lives[0].node.Status(), 0
	for _, l := range lives {
		s := l.node.Status()
		switch {
		case !s.Ready || s.Health.Level != quorumlock.HealthOK:
			return fmt.Sprintf("%s: %v", l.Name, s.Health)
		case s.ClusterID == "" || s.ClusterID != first.ClusterID || !maps.Equal(s.Voters, first.Voters):
			return fmt.Sprintf("%s follows %q with %v, and %s follows %q with %v", l.Name, s.ClusterID, s.Voters, lives[0].Name, first.ClusterID, first.Voters)
		case !s.Client:
			voting++
		}
	}
	// Newcomers are a minority of the voters.
	if voting != len(first.Voters) || voting != votersFor(voting) || voting < min(votersFor(len(lives)), 2*w.countProven(lives)-1) {
		return fmt.Sprintf("%d instances have the voters %v, of which %d run", len(lives), first.Voters, voting)
	}
	return ""
}

// votersFor returns how many of n proven instances vote: 1, 3 or 5.
func votersFor(n int) int { return (min(n, quorumlock.MaxVoters) - 1) | 1 }

// provenAge is the age from which no instance is a newcomer.
const provenAge = time.Minute

// countProven returns how many of the lives are certainly no newcomers. Others may have inherited an age from their directory.
func (w *fleet) countProven(lives []*life) int {
	var oldest time.Duration
	w.note(func() {
		for _, run := range w.history.Lives {
			if slices.ContainsFunc(lives, func(l *life) bool { return l.Disk == run.Disk }) {
				oldest = max(oldest, cmp.Or(run.Gone, w.now())-run.Begun)
			}
		}
	})
	proven, _ := split(lives, func(l *life) bool { return w.now()-l.Begun >= w.atMost(min(provenAge, w.atMost(oldest)*2/3)) })
	return len(proven)
}
