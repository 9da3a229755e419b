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

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// Each admission uses up an id. So an address gets AdmissionBurst at once, and then one in AdmissionPause election timeouts.
	AdmissionBurst, AdmissionPause = 3, 30
	// maxAdmissionWait bounds how long an applicant's query is kept waiting, since earlier releases give it three seconds in all.
	// The admission goes on, and a later query gets its result.
	maxAdmissionWait = time.Second
)

// applications are the admissions at this replica, by listed address.
type applications struct {
	mu      sync.Mutex
	current map[string]*application
	limits  map[string]*rate.Limiter
}

// An application is an admission that is under way, or whose result was not collected yet.
type application struct {
	storage [16]byte
	done    chan struct{}
	result  raft.Admission
}

// Admit makes an empty directory a member without a vote, under a new id. A repeated call gives the same id.
func (ro *Roster) Admit(a raft.Applicant) raft.Admission {
	if !ro.local.Holder.IsReady() { // see memberChange.add
		return raft.Admission{Why: "it is not ready itself"}
	}
	app := ro.application(a)
	ro.Sleep(min(ro.ElectionTimeout, maxAdmissionWait), app.done)
	if !proc.IsClosed(app.done) {
		return raft.Admission{Why: "it is adding this replica"}
	}
	ro.applications.mu.Lock()
	defer ro.applications.mu.Unlock()
	if ro.applications.current[a.Address] == app {
		delete(ro.applications.current, a.Address)
	}
	if app.storage != a.Storage {
		return raft.Admission{Why: "it was adding an earlier directory at this address"}
	}
	return app.result
}

// application returns the admission at an applicant's address, which it begins if there is none.
func (ro *Roster) application(a raft.Applicant) *application {
	all := &ro.applications
	all.mu.Lock()
	defer all.mu.Unlock()
	if app := all.current[a.Address]; app != nil {
		return app
	}
	if all.current == nil {
		all.current, all.limits = make(map[string]*application), make(map[string]*rate.Limiter)
	}
	if all.limits[a.Address] == nil {
		all.limits[a.Address] = rate.NewLimiter(rate.Every(AdmissionPause*ro.ElectionTimeout), AdmissionBurst)
	}
	app, limit := &application{storage: a.Storage, done: make(chan struct{})}, all.limits[a.Address]
	all.current[a.Address] = app
	ro.Go(func() {
		defer close(app.done)
		steps := 2 + len(ro.groups)
		err := ro.attempt(ro.Ctx, &ro.timeouts.admission, time.Duration(steps)*ro.LossTimeout(), steps*promotionWaits, func(ctx context.Context) (err error) {
			app.result, err = ro.newChange().admit(ctx, a, limit)
			return err
		})
		if err != nil {
			app.result = raft.Admission{Why: err.Error()}
		}
	})
	return app
}

// admit pairs before it adds. So the log finds the id of a repeated request, and a crash in between leaves no member behind.
func (c *memberChange) admit(ctx context.Context, a raft.Applicant, limit *rate.Limiter) (raft.Admission, error) {
	ro := c.roster
	all, err := c.look(ctx, 0)
	if err != nil {
		return raft.Admission{}, err
	}
	id := ro.pairedID(a.Storage)
	if id != 0 && slices.ContainsFunc(all, func(m raft.Membership) bool { return m.Removed[id] || m.Heard[id] || m.Votes(id) }) {
		return raft.Admission{Spent: true}, nil
	}
	c.admitted, c.replaces = true, slices.DeleteFunc(membersAt(all, a.Address), func(other uint64) bool { return other == id })
	if err := c.admissible(ctx, all, a); err != nil {
		return raft.Admission{}, err
	}
	if id == 0 {
		if id, err = ro.pairUnused(ctx, all, a.Storage, limit); err != nil {
			return raft.Admission{}, err
		}
	}
	for _, former := range c.replaces { // or those that never got a vote would pile up
		if slices.ContainsFunc(all, func(m raft.Membership) bool { return m.Votes(former) }) {
			continue
		}
		if err := c.each(ctx, removeNonVoter(former)); err != nil {
			return raft.Admission{}, err
		}
	}
	if err := c.add(ctx, id, a.Address); err != nil {
		return raft.Admission{}, err
	}
	ro.Log.Info("empty directory admitted", "replica", id, "address", a.Address, "replaces", c.replaces)
	return raft.Admission{Replica: id, Replaces: c.replaces}, nil
}

// removeNonVoter is the plan that removes a member unless it has got a vote.
func removeNonVoter(id uint64) plan {
	return func(_ *memberGroup, m raft.Membership) (*raft.Change, bool, error) {
		return &raft.Change{Kind: raft.RemoveMember, Replica: id}, m.Removed[id] || m.Votes(id), nil
	}
}

// admissible tells why an applicant cannot join now, if it cannot.
func (c *memberChange) admissible(ctx context.Context, all []raft.Membership, a raft.Applicant) error {
	for _, g := range c.roster.groups {
		switch level := g.Level(); {
		case level < PairLevel:
			return fmt.Errorf("the cluster has feature level %d, and healing needs %d: it rises once all members are connected and upgraded. "+
				"Run `quorumlock members remove ID` for each lost one; at this address: %v", level, PairLevel, c.replaces)
		case a.Level < level:
			return fmt.Errorf("the cluster has feature level %d, and this version speaks %d: upgrade it", level, a.Level)
		}
	}
	if len(c.replaces) == 0 {
		return nil
	}
	alive := c.alive(ctx, all)
	if i := slices.IndexFunc(c.replaces, func(id uint64) bool { return alive[id] }); i >= 0 {
		return c.roster.stillHeard(c.replaces[i])
	}
	return nil
}

func (ro *Roster) stillHeard(id uint64) error {
	return fmt.Errorf("replica %d, which had this address, must first be silent for %v", id, 2*ro.ElectionTimeout)
}

// membersAt returns who has an address in any group, in order.
func membersAt(all []raft.Membership, address string) (ids []uint64) {
	for _, m := range all {
		for _, member := range m.Members {
			if hostport.Same(member.Address, address) {
				ids = append(ids, member.ID)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// pairs returns the pairs of the first group, which decides them.
func (ro *Roster) pairs() (pairs map[uint64][16]byte) {
	ro.groups[0].Machine.View(func(state lockfsm.View) { pairs = state.Storages() })
	return pairs
}

// pairedID returns the highest id that the log has for a storage, or 0.
func (ro *Roster) pairedID(storage [16]byte) (id uint64) {
	for other, s := range ro.pairs() {
		if s == storage {
			id = max(id, other)
		}
	}
	return id
}

var errNoIDs = fmt.Errorf("%w: the cluster has used up its replica ids, of which it has %d below 2^32: "+
	"take a backup, and restore it into a new cluster", errs.ErrMember, wire.MaxPairs)

// pairUnused has the log give the next unused id to a storage. Another one may get it first.
func (ro *Roster) pairUnused(ctx context.Context, all []raft.Membership, storage [16]byte, limit *rate.Limiter) (uint64, error) {
	pairs := ro.pairs()
	if slices.Contains(slices.Collect(maps.Values(pairs)), storage) { // since admit looked
		return 0, errors.New("another member has just given it an id")
	}
	seen, _ := ro.local.Host().Storages() // such as a replica that waits for AddReplica
	used := slices.AppendSeq(slices.Collect(maps.Keys(pairs)), maps.Keys(seen))
	for _, m := range all {
		used = slices.AppendSeq(append(used, m.IDs()...), maps.Keys(m.Removed))
	}
	used = slices.DeleteFunc(append(used, 0), func(id uint64) bool { return id >= sessions.FirstClient })
	id := slices.Max(used) + 1
	switch {
	case len(pairs) >= wire.MaxPairs || id >= sessions.FirstClient:
		return 0, errNoIDs
	case limit.TokensAt(ro.Clock.Now()) < 1:
		return 0, fmt.Errorf("this address has come with an empty directory too often, and gets one new id in %v: Options.Dir must be on a persistent disk",
			AdmissionPause*ro.ElectionTimeout)
	}
	g := ro.groups[0]
	g.ProposeOnce(1, wire.Entry{Commands: []wire.Command{{Op: wire.Pair, Replica: id, More: &wire.More{Storage: storage}}}})
	if err := g.Barrier(ctx); err != nil {
		return 0, err
	}
	if ro.pairs()[id] != storage {
		return 0, errors.New("the log has not given it an id yet")
	}
	limit.AllowN(ro.Clock.Now(), 1)
	return id, nil
}
