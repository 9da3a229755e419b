package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// AdmissionBurst and ElectionTimeoutsPerAdmission limit the rate of admissions per address, because each admission
	// uses up a replica ID. An address gets a burst of 3 admissions, and then one every 30 election timeouts.
	AdmissionBurst, ElectionTimeoutsPerAdmission = 3, 30
	// maxAdmissionWait bounds how long Admit blocks, because earlier releases time out a join request after three
	// seconds in total. The admission continues in the background, and a later request collects its result.
	maxAdmissionWait = time.Second
)

// admissions tracks the join requests that this replica handles. Both maps are keyed by the joining replica's address.
type admissions struct {
	mu       sync.Mutex
	pending  map[string]*pendingAdmission
	limiters map[string]*rate.Limiter
}

// A pendingAdmission is an admission that is in progress, or whose result has not been collected yet.
type pendingAdmission struct {
	diskID [16]byte
	done   chan struct{}
	result raft.JoinResponse
}

// Admit handles the join request of a replica that started with an empty data directory and so has no replica ID. It
// assigns a new ID and adds the replica to every Raft group as a non-voter. A repeated request gets the same ID. The
// joining replica shows the Reason of a rejection to its operator, and retries.
func (ro *Roster) Admit(req raft.JoinRequest) raft.JoinResponse {
	if !ro.local.Manager.IsReady() { // no member may be added until any restore from a backup is complete
		return raft.JoinResponse{Reason: "the member that handles the join request is not ready yet"}
	}
	adm := ro.getOrStartAdmission(req)
	ro.Sleep(min(ro.ElectionTimeout, maxAdmissionWait), adm.done)
	if !proc.IsClosed(adm.done) {
		return raft.JoinResponse{Reason: "the member that handles the join request is still adding the new replica"}
	}
	ro.admissions.mu.Lock()
	defer ro.admissions.mu.Unlock()
	if ro.admissions.pending[req.Address] == adm {
		delete(ro.admissions.pending, req.Address)
	}
	if adm.diskID != req.DiskID {
		return raft.JoinResponse{Reason: "the member was still handling an earlier join request from this address, for another data directory"}
	}
	return adm.result
}

// getOrStartAdmission returns the pending admission for the joining replica's address, and starts one if there is none.
func (ro *Roster) getOrStartAdmission(req raft.JoinRequest) *pendingAdmission {
	admissions := &ro.admissions
	admissions.mu.Lock()
	defer admissions.mu.Unlock()
	if adm := admissions.pending[req.Address]; adm != nil {
		return adm
	}
	if admissions.pending == nil {
		admissions.pending, admissions.limiters = make(map[string]*pendingAdmission), make(map[string]*rate.Limiter)
	}
	if admissions.limiters[req.Address] == nil {
		admissions.limiters[req.Address] = rate.NewLimiter(rate.Every(ElectionTimeoutsPerAdmission*ro.ElectionTimeout), AdmissionBurst)
	}
	adm, limiter := &pendingAdmission{diskID: req.DiskID, done: make(chan struct{})}, admissions.limiters[req.Address]
	admissions.pending[req.Address] = adm
	ro.Go(func() {
		defer close(adm.done)
		steps := 2 + len(ro.groups) // the checks, the ID binding, and one membership change per group
		baseTimeout := time.Duration(steps) * ro.UnreachableTimeout()
		// Assume that each step takes as many goroutine wakeups as a promotion. They extend the timeout under CPU
		// starvation.
		wakeups := steps * wakeupsPerPromotion
		err := ro.tryWithAdaptiveTimeout(ro.Ctx, &ro.timeouts.admission, baseTimeout, wakeups, func(ctx context.Context) (err error) {
			adm.result, err = ro.newOperation().admit(ctx, req, limiter)
			return err
		})
		if err != nil {
			adm.result = raft.JoinResponse{Reason: err.Error()}
		}
	})
	return adm
}

// admit binds a new replica ID to the joining replica's disk ID (the random ID of its data directory) in the log, and
// then adds the replica. With this order, a repeated request finds its ID in the log, and a crash between the two steps
// leaves no orphaned member.
func (op *memberOperation) admit(ctx context.Context, req raft.JoinRequest, limiter *rate.Limiter) (raft.JoinResponse, error) {
	ro := op.roster
	memberships, err := op.readMemberships(ctx, mustReadAllGroups)
	if err != nil {
		return raft.JoinResponse{}, err
	}
	id := ro.boundID(req.DiskID)
	hasTakenPart := func(m raft.Membership) bool { return m.Removed[id] || m.Contacted[id] || m.IsVoter(id) }
	if id != 0 && slices.ContainsFunc(memberships, hasTakenPart) { // a replica has already run with this disk ID
		return raft.JoinResponse{DiskIDUsed: true}, nil
	}
	op.idAutoAssigned = true
	op.replaces = slices.DeleteFunc(membersAt(memberships, req.Address), func(other uint64) bool { return other == id })
	if err := op.checkAdmit(ctx, memberships, req); err != nil {
		return raft.JoinResponse{}, err
	}
	if id == 0 {
		if id, err = ro.bindNextID(ctx, memberships, req.DiskID, limiter); err != nil {
			return raft.JoinResponse{}, err
		}
	}
	for _, former := range op.replaces { // remove earlier non-voters at this address, or they would accumulate
		if slices.ContainsFunc(memberships, func(m raft.Membership) bool { return m.IsVoter(former) }) {
			continue
		}
		if err := op.runAll(ctx, removeNonVoter(former)); err != nil {
			return raft.JoinResponse{}, err
		}
	}
	if err := op.add(ctx, id, req.Address); err != nil {
		return raft.JoinResponse{}, err
	}
	ro.Log.Debug("admitted a replica with an empty data directory", "replica", id, "address", req.Address, "replaces", op.replaces)
	return raft.JoinResponse{Replica: id, Replaces: op.replaces}, nil
}

// removeNonVoter returns a planner that removes a member, unless the member has become a voter. When a planner returns
// done, the change that it returns is ignored.
func removeNonVoter(id uint64) planner {
	return func(_ *memberGroup, m raft.Membership) (_ *raft.Change, done bool, _ error) {
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, m.Removed[id] || m.IsVoter(id), nil
	}
}

// checkAdmit returns an error if the replica cannot join now: a group's feature level (log format version) is too high
// for the replica, or a member that had the same address is still alive.
func (op *memberOperation) checkAdmit(ctx context.Context, memberships []raft.Membership, req raft.JoinRequest) error {
	for _, g := range op.roster.groups {
		if level := g.FeatureLevel(); req.Level < level {
			return fmt.Errorf("the cluster has feature level %d, and the joining replica supports only %d: upgrade that replica", level, req.Level)
		}
	}
	if len(op.replaces) == 0 {
		return nil
	}
	alive := op.probeMembers(ctx, memberships)
	if i := slices.IndexFunc(op.replaces, func(id uint64) bool { return alive[id] }); i >= 0 {
		return op.roster.stillAliveError(op.replaces[i])
	}
	return nil
}

func (ro *Roster) stillAliveError(id uint64) error {
	return fmt.Errorf("replica %d, which had this address, must first be silent for %v", id, 2*ro.ElectionTimeout)
}

// membersAt returns the sorted IDs of the members, of any group, that have the given address.
func membersAt(all []raft.Membership, address string) []uint64 {
	return idsWhere(all, func(m raft.Member) bool { return hostport.Same(m.Address, address) })
}

// bindings returns a copy of the first group's map from replica ID to disk ID. The other groups copy their bindings
// from the first.
func (ro *Roster) bindings() (bindings map[uint64][16]byte) {
	ro.groups[shard.FirstGroup].Machine.View(func(state lockfsm.View) { bindings = state.DiskIDs() })
	return bindings
}

// boundID returns the highest replica ID that the log binds to diskID, or 0.
func (ro *Roster) boundID(diskID [16]byte) (id uint64) {
	for other, bound := range ro.bindings() {
		if bound == diskID {
			id = max(id, other)
		}
	}
	return id
}

var errIDsExhausted = fmt.Errorf("%w: the cluster has used up its replica ids (it can have at most %d, and each must be below 2^32): "+
	"take a backup, and restore it into a new cluster", errs.ErrMember, wire.MaxDiskBindings)

// bindNextID proposes to bind the next unused replica ID to diskID, and returns that ID. It fails if a concurrent
// admission binds the ID first.
func (ro *Roster) bindNextID(ctx context.Context, memberships []raft.Membership, diskID [16]byte, limiter *rate.Limiter) (uint64, error) {
	bindings := ro.bindings()
	if slices.Contains(slices.Collect(maps.Values(bindings)), diskID) { // bound since admit checked
		return 0, errors.New("another member has just assigned an id to this directory")
	}
	seenInHandshakes, _ := ro.local.Host().DiskIDs() // keyed by replica ID; includes replicas that wait for AddReplica
	used := slices.AppendSeq(slices.Collect(maps.Keys(bindings)), maps.Keys(seenInHandshakes))
	for _, m := range memberships {
		used = slices.AppendSeq(append(used, m.IDs()...), maps.Keys(m.Removed))
	}
	id := peer.NextID(used)
	switch {
	case len(bindings) >= wire.MaxDiskBindings || id >= sessions.FirstClient: // IDs from 2^32 on belong to clients
		return 0, errIDsExhausted
	case limiter.TokensAt(ro.Clock.Now()) < 1:
		return 0, fmt.Errorf("this address has joined with an empty data directory too often, and is limited to one new id every %v: "+
			"Options.Dir must be on a persistent disk", ElectionTimeoutsPerAdmission*ro.ElectionTimeout)
	}
	g := ro.groups[shard.FirstGroup]
	g.ProposeCommands(bindCommand(id, diskID))
	if err := g.Barrier(ctx); err != nil {
		return 0, err
	}
	if ro.bindings()[id] != diskID {
		return 0, errors.New("the log has not assigned an id to this directory yet")
	}
	limiter.AllowN(ro.Clock.Now(), 1)
	return id, nil
}
