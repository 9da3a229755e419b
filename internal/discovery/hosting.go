package discovery

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

var errAbandoned = errors.New("quorumlock: the cluster was given up")

// A hosted is the replica that an instance hosts, from its invitation until its directory is free again.
type hosted struct {
	id      uint64
	cluster *report.Cluster // as it was at the invitation

	ctx       context.Context // ends when the replica must stop
	stop      context.CancelCauseFunc
	links     context.Context // ends when the replica serves no more clients
	stopLinks context.CancelFunc
	retire    chan struct{} // signaled when the replica must hand over its duties
	done      chan struct{} // closed when it has stopped
	muted     atomic.Bool   // its end is expected, so its log would only alarm

	// Instance.mu guards the fields below.
	replica   Replica // nil while it starts, and then constant
	state     report.ReplicaState
	stateAt   time.Duration      // uptime
	manifest  string             // see dir.ReplicaRecord; "" unless the replica runs
	reopening *dir.ReplicaRecord // of the former process, until the replica has opened or failed to
	attempts  int                // see dir.ReplicaRecord
	newcomers []uint64           // as last passed to the replica
	drainErr  error
	isLast    bool // the instance is shutting down, and no other can take the only vote
}

func (h *hosted) setNewcomersLocked(ids []uint64) {
	if h.replica != nil && !slices.Equal(h.newcomers, ids) {
		h.newcomers = ids
		h.replica.SetNewcomers(ids)
	}
}

// Hosted returns the replica that this instance hosts, or nil.
func (in *Instance) Hosted() Replica {
	in.mu.Lock()
	defer in.mu.Unlock()
	if h := in.hosted; h != nil && h.links.Err() == nil && in.MayServe() {
		return h.replica
	}
	return nil
}

// replicaStateLocked describes the replica that this instance hosts in the cluster that it follows, or returns nil.
func (in *Instance) replicaStateLocked() *report.ReplicaState {
	h := in.hosted
	switch {
	case in.founding:
		return &report.ReplicaState{ID: report.FounderID}
	case h == nil || !h.cluster.Is(in.following.cluster):
		return nil
	}
	state := h.state
	if h.ctx.Err() != nil || in.Uptime()-h.stateAt > in.silenceLimit() { // a stalled disk can block the updates
		state.Quorum = false
	}
	return &state
}

func (in *Instance) isAvailableLocked() bool {
	return in.hosted == nil && !in.leaving && in.Uptime() >= in.hostAfter
}

// acceptInvitation starts the replica that the leader, whose report is from, has added for this instance.
func (in *Instance) acceptInvitation(inv *report.Invitation, from *report.Report) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch c := in.following.cluster; {
	case !from.Follows(c) || from.Replica == nil || !c.HasMember(inv.Replica):
		return errors.New("it follows another cluster")
	case !in.isAvailableLocked():
		return errors.New("it cannot host a replica now")
	}
	in.hostLocked(inv.Replica, in.dir.UseEmpty, func(cfg *ReplicaConfig) {
		cfg.Engine.Join = true
		cfg.Engine.DiskID = inv.DiskID
		cfg.Engine.Contacts = map[uint64]string{from.Replica.ID: from.Address}
	})
	return nil
}

// hostLocked starts a replica of the cluster that the instance follows. configure says how it enters that cluster.
func (in *Instance) hostLocked(id uint64, useDir dir.UseFunc, configure func(*ReplicaConfig)) {
	c := in.following.cluster
	h := &hosted{id: id, cluster: c, retire: make(chan struct{}, 1), done: make(chan struct{}), state: report.ReplicaState{ID: id}}
	h.ctx, h.stop = context.WithCancelCause(in.following.ctx)
	h.links, h.stopLinks = context.WithCancel(h.ctx)
	// The instance may serve again once it has given this replica up, so the replica is checked last.
	mayServe := func() bool { return in.MayServe() && h.ctx.Err() == nil }
	cfg := ReplicaConfig{Engine: in.cfg.Engine, ClaimsFrom: c.Start, Links: h.links, MayServe: mayServe}
	cfg.GuardLink = func(s link.Stream) link.Stream { return guardedLink{s, mayServe} }
	e := &cfg.Engine
	e.Cluster += "/" + c.ID // replicas of different foundings reject each other
	e.ReplicaID = id
	e.Address = in.address
	e.Restore = ""
	e.RememberedIDs = members.RememberedIDs
	e.NetListen = func(string) (net.Listener, error) { return in.transport.Load().Share(), nil }
	e.Logger = in.NamingLogger(&h.muted)
	configure(&cfg)
	in.hosted = h
	in.revision++
	if !in.Go(func() { in.host(h, useDir, cfg) }) {
		close(h.done)
	}
}

// host runs a replica until it stops.
func (in *Instance) host(h *hosted, useDir dir.UseFunc, cfg ReplicaConfig) {
	defer close(h.done)
	err := useDir(h.ctx, func(path string) error {
		cfg.Engine.Dir = path
		r, err := in.cfg.OpenReplica(cfg)
		if err != nil {
			return err
		}
		in.Log.Debug("hosting a replica", "replica", h.id)
		manifest := dir.ManifestVersion(path)
		in.mu.Lock()
		h.replica = r
		h.manifest = manifest
		h.reopening = nil
		in.signalLocked()
		in.mu.Unlock()
		err = in.watch(h, r)
		in.mu.Lock()
		h.manifest = ""
		in.mu.Unlock()
		_ = in.writeRecord() // before Close, which lets a failed disk drop writes; an error also invalidates the record
		h.muted.Store(true)
		if closeErr := r.Close(); closeErr != nil {
			in.Log.Warn("the hosted replica has not stopped cleanly", "err", closeErr)
		}
		if errors.Is(err, errs.ErrRemoved) { // otherwise the next cluster may take over its state
			in.dir.RemoveReplica()
		}
		return err
	})
	in.mu.Lock()
	defer in.mu.Unlock()
	if h.ctx.Err() != nil || errors.Is(err, errs.ErrRemoved) {
		in.Log.Debug("no longer hosting a replica", "replica", h.id)
	} else {
		in.Log.Warn("the hosted replica has failed", "replica", h.id, "err", err)
		in.hostErr = err
		in.hostAfter = in.Uptime() + in.hostBackoff.Next()
	}
	h.stop(err)
	if in.hosted == h {
		in.hosted = nil
	}
	if f := &in.following; f.leader == in.address {
		f.leader = ""
	}
	in.revision++
	in.signalLocked()
}

// watch keeps h.state up to date until the replica must stop or has failed, and returns the cause.
func (in *Instance) watch(h *hosted, r Replica) error {
	var drain sync.WaitGroup
	defer drain.Wait()
	draining, cancel := context.WithCancel(h.ctx)
	defer cancel()
	drain.Go(func() { in.drainOnRequest(draining, h, r) })
	var led *report.Summary
	var summaryAt, checkedAt time.Duration
	for {
		steadyFor, changed := in.steadyFor(r) // before RaftState, so that no change is missed
		state := r.RaftState()
		if err := r.Err(); err != nil { // after RaftState, which means nothing once the replica has failed
			return err
		}
		leads := state.Quorum && state.Leader == h.id
		lacksTokens := state.Ready && led.LowestToken().IsZero()
		isSummaryOld := in.Uptime()-summaryAt >= in.times.AlmostUnit/2
		if !leads {
			led = nil
		} else if led == nil || lacksTokens || isSummaryOld {
			status, _ := r.Status()
			led = report.Summarize(status)
			summaryAt = in.Uptime()
		}
		in.updateState(h, state, led)
		interval := in.times.ReplicaPoll
		if !state.Ready && h.cluster.Version > 0 { // the leader waits for it
			interval = in.times.CatchUpPoll
		} else if state.Quorum {
			interval = in.schedule.Until(max(interval, steadyFor))
		}
		in.Sleep(interval, h.ctx.Done(), r.Stopped(), changed)
		if h.ctx.Err() != nil {
			return context.Cause(h.ctx)
		}
		if in.Uptime()-checkedAt >= in.times.AlmostUnit {
			if err := in.dir.CheckReplica(); err != nil {
				return err
			}
			checkedAt = in.Uptime()
		}
	}
}

// steadyFor returns for how long the state of r needs no poll, unless changed is closed.
func (in *Instance) steadyFor(r Replica) (d time.Duration, changed <-chan struct{}) {
	in.mu.Lock()
	isSteady := in.isSteadyLocked() && in.hosted != nil && in.hosted.state.Ready
	in.mu.Unlock()
	if !isSteady {
		return 0, nil
	}
	return r.Roster().Steady()
}

func (in *Instance) updateState(h *hosted, state report.RaftState, led *report.Summary) {
	in.mu.Lock()
	defer in.mu.Unlock()
	before := h.state.RaftState
	h.state.RaftState = state
	h.state.Summary = led
	h.stateAt = in.Uptime()
	if led == nil {
		h.state.Roles = nil
	}
	if state.Ready {
		in.hostErr = nil
		in.hostBackoff.Reset()
	}
	leaderHasChanged := before.Quorum != state.Quorum || before.Leader != state.Leader
	votersHaveChanged := !maps.Equal(before.Voters, state.Voters)
	if before.Ready != state.Ready || leaderHasChanged || votersHaveChanged {
		in.membersChangedLocked()
	}
	in.learnLocked(&report.Report{Address: in.address, Cluster: in.following.cluster, Replica: in.replicaStateLocked()}, true /* listsUs */)
}

// hostedLocked returns the given replica of c if this instance hosts it, and otherwise nil. c may be nil.
func (in *Instance) hostedLocked(c *report.Cluster, id uint64) *hosted {
	h := in.hosted
	hasStarted := h != nil && h.replica != nil
	if hasStarted && h.cluster.Is(c) && h.id == id {
		return h
	}
	return nil
}

// promote makes the given replica of c a voter. Only the replica itself can do that, since it alone knows that it has
// caught up.
func (in *Instance) promote(c *report.Cluster, id uint64) error {
	in.mu.Lock()
	h := in.hostedLocked(c, id)
	in.mu.Unlock()
	if h == nil {
		return errors.New("it does not host that replica")
	}
	return h.replica.Roster().Promote()
}

// retire makes the given replica of c hand over its duties, if this instance hosts it.
func (in *Instance) retire(c *report.Cluster, id uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if h := in.hostedLocked(c, id); h != nil {
		h.state.Retiring = true
		proc.Signal(h.retire)
	}
}

// drainOnRequest hands over the replica's duties once it is told to retire, and then sends its clients elsewhere.
func (in *Instance) drainOnRequest(ctx context.Context, h *hosted, r Replica) {
	select {
	case <-h.retire:
	case <-ctx.Done():
		return
	}
	err := r.Drain(ctx)
	h.muted.Store(true)
	h.stopLinks()
	in.mu.Lock()
	defer in.mu.Unlock()
	h.state.Drained = true
	h.drainErr = err
	in.signalLocked()
}
