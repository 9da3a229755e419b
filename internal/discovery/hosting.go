package discovery

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A hosted is the replica that an instance hosts, from its invitation until its directory is free again.
type hosted struct {
	*state.Replica // Instance.mu guards it, except for its ID and Cluster

	ctx       context.Context // ends when the replica must stop
	stop      context.CancelCauseFunc
	links     context.Context // ends when the replica serves no more clients
	stopLinks context.CancelFunc
	retire    chan struct{} // signaled when the replica must hand over its duties
	done      chan struct{} // closed when it has stopped
	muted     atomic.Bool   // its end is expected, so its log would only alarm

	// Instance.mu guards the fields below.
	node      Replica         // nil while it starts, and then constant
	manifest  string          // see record.Replica; "" unless the replica runs
	reopening *record.Replica // of the former process, until the replica has opened or failed to
	attempts  int             // see record.Replica
	resumed   *record.Replica // of the former process; nil for a new replica
	fullSince time.Duration   // the uptime at which the resumption met a full volume; 0 before, and once the replica is ready
	newcomers []uint64        // as last passed to the replica
	drainErr  error
	isLast    bool // the instance is shutting down, and no other can take the only vote

	toldOfUnlisted bool // Roles.HasUnlisted, as another leader last announced it
}

func (h *hosted) setNewcomersLocked(ids []uint64) {
	if h.node != nil && !slices.Equal(h.newcomers, ids) {
		h.newcomers = ids
		h.node.SetNewcomers(ids)
	}
}

// Hosted returns the replica that this instance hosts, or nil.
func (in *Instance) Hosted() Replica {
	in.mu.Lock()
	defer in.mu.Unlock()
	if h := in.hosted; h != nil && h.links.Err() == nil && in.MayServe() {
		return h.node
	}
	return nil
}

func (in *Instance) isAvailableLocked() bool {
	return in.hosted == nil && !in.state.Leaving && in.Uptime() >= in.state.HostAfter
}

// acceptInvitation starts the replica that the leader, whose report is from, has added for this instance.
func (in *Instance) acceptInvitation(inv *exchange.Invitation, from *report.Report) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case !rules.DecideInvitation(in.state, from, inv.Replica).Permits():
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
	c := in.state.Cluster()
	h := &hosted{Replica: in.state.StartReplica(id), retire: make(chan struct{}, 1), done: make(chan struct{})}
	h.ctx, h.stop = context.WithCancelCause(in.lifetime.ctx)
	h.links, h.stopLinks = context.WithCancel(h.ctx)
	// The instance may serve again once it has given this replica up, so the replica is checked last.
	mayServe := func() bool { return in.MayServe() && h.ctx.Err() == nil }
	cfg := ReplicaConfig{Engine: in.cfg.Engine, ClaimsFrom: c.Start, Links: h.links, MayServe: mayServe}
	cfg.GuardLink = func(s link.Stream) link.Stream { return guardedLink{s, mayServe} }
	e := &cfg.Engine
	e.Cluster += "/" + c.ID // replicas of different foundings reject each other
	e.ReplicaID = id
	e.Address = in.state.Address()
	e.Restore = ""
	e.RememberedIDs = members.RememberedIDs
	e.NetListen = func(string) (net.Listener, error) { return in.contacts.transport.Load().Share(), nil }
	e.Logger = in.names.Logger(in.Log, &h.muted)
	configure(&cfg)
	in.hosted = h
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
		in.Log.Debug("hosting a replica", "replica", h.ID)
		manifest := dir.ManifestVersion(path)
		in.mu.Lock()
		h.node = r
		h.manifest = manifest
		h.reopening = nil
		in.signalLocked()
		in.mu.Unlock()
		err = in.watch(h, r)
		in.mu.Lock()
		h.manifest = ""
		if in.awaitsSpaceLocked(h, err) {
			h.reopening = h.resumed // keeps the replica in the record
		}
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
	if in.awaitsSpaceLocked(h, err) {
		in.reopenLaterLocked(h, err)
		return
	}
	if h.ctx.Err() != nil || errors.Is(err, errs.ErrRemoved) {
		in.Log.Debug("no longer hosting a replica", "replica", h.ID)
	} else {
		in.Log.Warn("the hosted replica has failed", "replica", h.ID, "err", err)
		in.state.HostErr = err
		failedAt := in.Uptime()
		if in.lacksSpaceToResumeLocked(h, err) { // the wait for space counts toward the backoff
			failedAt = h.fullSince
		}
		in.state.HostAfter = failedAt + in.hostBackoff.Next()
	}
	h.stop(err)
	if in.hosted == h {
		in.hosted = nil
	}
	in.state.EndReplica(h.Replica)
	in.signalLocked()
}

// watch keeps h.State up to date until the replica must stop or has failed, and returns the cause.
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
		view := r.RaftState()
		if err := r.Err(); err != nil { // after RaftState, which means nothing once the replica has failed
			return err
		}
		leads := view.Quorum && view.Leader == h.ID
		lacksTokens := view.Ready && led.LowestToken().IsZero()
		isSummaryOld := in.Uptime()-summaryAt >= in.times.SummaryAge
		if !leads {
			led = nil
		} else if led == nil || lacksTokens || isSummaryOld {
			own, _ := r.Status()
			led = report.Summarize(own)
			led.SlotToken = r.LowestSlotToken() // after Status, so that an owner that it misses begins above the counters
			in.mu.Lock()
			in.view.AddPlacement(led)
			in.mu.Unlock()
			summaryAt = in.Uptime()
		}
		in.updateState(h, view, led)
		interval := in.times.ReplicaPoll
		if !view.Ready && h.Cluster.Version > 0 { // the leader waits for it
			interval = in.times.CatchUpPoll
		} else if view.Quorum {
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
	isSteady := in.isSteadyLocked() && in.hosted != nil && in.hosted.State.Ready
	in.mu.Unlock()
	if !isSteady {
		return 0, nil
	}
	return r.Roster().Steady()
}

func (in *Instance) updateState(h *hosted, view report.RaftState, led *report.Summary) {
	in.mu.Lock()
	defer in.mu.Unlock()
	now := in.now()
	h.State.Summary = led
	if led == nil {
		h.State.Roles = nil
	}
	if view.Ready {
		in.state.HostErr = nil
		in.hostBackoff.Reset()
		h.fullSince = 0
	}
	hasChanged := in.state.UpdateReplica(now, h.Replica, view)
	if hasChanged {
		in.signalLocked()
	}
	own := &report.Report{Address: in.state.Address(), Cluster: in.state.Cluster(), Replica: in.state.ReplicaState(now)}
	in.learnLocked(now, own, true /* listsUs */)
}

// hostedLocked returns the given replica of c if this instance hosts it, and otherwise nil. c may be nil.
func (in *Instance) hostedLocked(c *report.Cluster, id uint64) *hosted {
	h := in.hosted
	hasStarted := h != nil && h.node != nil
	if hasStarted && h.Cluster.Is(c) && h.ID == id {
		return h
	}
	return nil
}

var errNotHosted = errors.New("it does not host that replica")

// promote makes the given replica of c a voter. Only the replica itself can do that, since it alone knows that it has
// caught up.
func (in *Instance) promote(c *report.Cluster, id uint64) error {
	in.mu.Lock()
	h := in.hostedLocked(c, id)
	in.mu.Unlock()
	if h == nil {
		return errNotHosted
	}
	return h.node.Roster().Promote()
}

// retire makes the given replica of c hand over its duties, if its leader asks. A former leader's request may
// arrive late, when the next leader already counts on this replica to take over the slots of another.
func (in *Instance) retire(c *report.Cluster, id, askedBy uint64) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	h := in.hostedLocked(c, id)
	switch {
	case h == nil:
		return errNotHosted
	case h.State.Leader != askedBy:
		return errors.New("its replica does not follow this leader")
	}
	h.State.Retiring = true
	proc.Signal(h.retire)
	return nil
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
	h.State.Drained = true
	h.drainErr = err
	in.signalLocked()
}
