package lockservice

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A handler serves one caller of the lock service, the API for clients in other languages. Any replica can serve any
// call, because each call reads the results of earlier calls from the state machine. A replica itself tracks only the
// quota usage of a session. See docs/design/clients.md for the reasoning.
//
// The exported methods are part of the service's API. Type router embeds handler and adds the rest.
type handler struct {
	srv    *service
	caller *link.Caller
}

// The state machine registers a new client for each lock-service session, so that client never has a second session.
// Clients and replicas share one ID space, so the client's number is in the Replica field of the session's ID and of
// the command that opens it. The ID's Seq is always onlySessionSeq.
const onlySessionSeq = 1

// A command that concerns a whole session has these in place of a lock name and a claim number.
const noLockName, noRequestSeq = "", 0

// OpenNumbered opens a session, and returns its secret ID and its lease, the time for which the caller may use its locks
// without a renewal. The caller numbers each claim (lock request), so that late duplicates are harmless.
func (h handler) OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return h.openSession(ctx, wire.OpenNumberedServiceSession, owner, ttl)
}

func (h handler) openSession(ctx context.Context, op wire.Op, owner string, ttl time.Duration) (string, time.Duration, error) {
	srv := h.srv
	ttl = cmp.Or(ttl, min(srv.SessionTTL, cmp.Or(srv.maxTTL, limits.MaxTTL))).Truncate(time.Millisecond)
	// The TTL was truncated, so its minimum must be too. Otherwise no TTL might lie between the minimum and maxTTL.
	if err := cmp.Or(check.TTL(ttl, srv.ElectionTimeout.Truncate(time.Millisecond)), check.RemoteTTL(ttl, srv.maxTTL)); err != nil {
		value, rule, _ := strings.Cut(err.Error(), ": ")
		return "", 0, check.Invalid("TTL", value, rule)
	}
	if !wire.ValidText(owner, wire.MaxOwner) {
		return "", 0, check.Invalid("Owner", check.Quote(owner), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxOwner))
	}
	if err := h.admitSession(ctx); err != nil {
		return "", 0, err
	}
	secret := rand.Text()
	s, err := h.openInGroups(ctx, wire.Command{Op: op, TTL: session.Milliseconds(ttl), Owner: owner, Extras: &wire.Extras{Key: h.sessionKey(secret)}})
	h.trackSession(s, true /* hasReservation */) // after a failure, this gives back the capacity that admitSession reserved
	if err != nil {
		return "", 0, err
	}
	lease := sessions.Trust(ttl) // 0.7 TTL, so the caller's lease ends before the session expires
	return secret, lease, nil
}

// openInGroups opens a session in the first group, which assigns the client number, and then in the other groups in
// parallel. If a group fails, the session is closed in the others.
func (h handler) openInGroups(ctx context.Context, c wire.Command) (s serviceSession, err error) {
	defer func() {
		if errors.Is(err, errs.ErrSessionExpired) {
			err = errOpenDelayed
		}
	}()
	groups := h.srv.groups
	if err := groups[0].openSession(ctx, c); err != nil {
		return s, err
	}
	if s.id = groups[0].Client(c.Extras.Key); s.id.IsZero() {
		return s, errUnknownSession
	}
	s.id.Seq, c.Replica = onlySessionSeq, s.id.Replica
	groupErrs := make([]error, len(groups))
	err = proc.Parallel(groups[1:], func(g *serviceGroup) error {
		groupErrs[g.Index] = g.openSession(ctx, c)
		return groupErrs[g.Index]
	})
	if err == nil {
		return s, nil
	}
	for i, g := range groups {
		if groupErrs[i] == nil {
			g.EnqueueUndo(s.command(wire.Close, noLockName, noRequestSeq)) // undoes the open by proposing a Close in the background
		}
	}
	return serviceSession{}, err
}

// errOpenDelayed is returned if a new session expired before this replica saw it in a group, or if a group rejects its
// client number as too old. A group does that once it has removed a client with a higher number. The caller has no
// session yet, so it should retry.
var errOpenDelayed = fmt.Errorf("%w: opening the session took too long: retry", errs.ErrNoQuorum)

// openSession opens a session in one group, under a new client number if c has none.
func (g *serviceGroup) openSession(ctx context.Context, c wire.Command) error {
	if c.Replica != 0 {
		_, err := g.propose(ctx, c)
		return err
	}
	for {
		var expected uint64
		expected, c.Replica = g.nextClient()
		_, err := g.propose(ctx, c)
		// CauseUnknownProcess means that the client could not be registered under that number.
		if rejection, ok := errors.AsType[*rejectionError](err); !ok || rejection.cause != lockfsm.CauseUnknownProcess {
			return err
		}
		if next, _ := g.nextClient(); next == expected { // otherwise another client took the number first, so retry
			return err
		}
	}
}

// nextClient returns the next free client number, and the value to put in the command that asks for it. The value 0 lets
// the state machine assign the number.
func (g *serviceGroup) nextClient() (next, toPropose uint64) {
	g.Machine.View(func(state lockfsm.View) { next, toPropose = state.NextClient() })
	return next, toPropose
}

// trackSession returns this replica's record of a session, creating it if necessary, or nil if the session has ended.
// hasReservation means that admitSession has reserved capacity for the session. The capacity is returned if no record
// is created.
func (h handler) trackSession(s serviceSession, hasReservation bool) (u *trackedSession) {
	srv, created := h.srv, false
	clientNumber := s.id.Replica
	srv.groups[0].Machine.View(func(state lockfsm.View) {
		srv.Mu.Lock()
		defer srv.Mu.Unlock()
		callerTenant := srv.tenants.GetLocked(h.caller) // the set of callers with which this one shares its limits
		u = srv.tracked[clientNumber]
		if created = u == nil && state.Registry().Session(s.id) != nil; created {
			u = &trackedSession{Usage: callerTenant.NewUsage(), openedHere: hasReservation, calls: make(map[link.Claim][]*acquireCall)}
			srv.tracked[clientNumber] = u
			callerTenant.SessionsServedHere++
			callerTenant.AddClientLocked(sessions.ID{Replica: clientNumber, Epoch: wire.ServiceClientEpoch}) // a reserved epoch marks such clients
		} else if hasReservation {
			callerTenant.SessionsOpenedHere-- // gives back the reserved capacity
			srv.tenants.RemoveIfIdleLocked(callerTenant)
		}
	})
	if created && !hasReservation && u.HasQuotas() {
		for _, g := range srv.groups {
			g.Machine.Update(func() { // takes the write lock of the state machine
				srv.Mu.Lock()
				defer srv.Mu.Unlock()
				g.recountUsageLocked(clientNumber)
			})
		}
	}
	return u
}

// sessionKey returns the key that identifies a session in the state machine. The key differs from that of a Go client
// with the same secret, and differs between callers. The hashed text is part of the stored format.
func (h handler) sessionKey(secret string) [16]byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "hosted session %q of %q", secret, h.caller.Name))
	return [16]byte(sum[:16])
}

// A commandResult describes an applied command of a lock-service session.
type commandResult struct {
	requestSeq uint64 // number of the claim that the command concerned
	proposalID uint64 // chosen by this replica to match the proposal with its result; Extras.CallID in the command
}

// propose proposes a command on behalf of a session, and waits until it is applied.
func (g *serviceGroup) propose(ctx context.Context, c wire.Command) (commandResult, error) {
	for {
		extras := *c.Extras
		c.Extras = &extras
		outcome, err := g.CallWithReply(ctx, c.Name, c) // sets extras.CallID to the proposal ID
		switch {
		case err != nil:
			return commandResult{}, err
		case outcome.Cause == 0:
			return commandResult{outcome.Result, extras.CallID}, nil
		case outcome.Cause != lockfsm.CauseGap:
			return commandResult{}, &rejectionError{outcome.Cause}
		}
		// CauseGap means that the command was applied, but this replica skipped its entry by installing a snapshot.
		// Repeat the command to learn the result.
	}
}

// A rejectionError reports that the state machine rejected a command.
type rejectionError struct{ cause lockfsm.Cause }

func (r *rejectionError) Error() string { return machine.ErrorOf(r.cause).Error() }

func (r *rejectionError) Unwrap() error { return machine.ErrorOf(r.cause) }

// findSession looks up a session by its secret. If the session is unknown, it catches up and looks again, since another
// replica may have just opened the session.
func (h handler) findSession(ctx context.Context, secret string) (s serviceSession, err error) {
	if secret == "" {
		return s, check.Invalid("session_id", `""`, "must be that of an open session")
	}
	g := h.srv.groups[0]
	for attempt := range 2 {
		if attempt == 1 {
			if err := g.ReadBarrier(ctx); err != nil {
				return s, err
			}
		}
		g.Machine.View(func(state lockfsm.View) {
			id := state.Client(h.sessionKey(secret))
			id.Seq = onlySessionSeq
			if known := state.Registry().Session(id); known != nil {
				s = serviceSession{id, known.TTL, known.Owner, state.Numbered(id)}
			}
		})
		if s.ttl != 0 {
			return s, nil
		}
	}
	return s, errUnknownSession
}

var errUnknownSession = fmt.Errorf("%w, was closed or never opened: open a new one", errs.ErrSessionExpired)

// Renew renews a session. It returns the new lease, and the lost holds: those that an operator has released by force.
// In an unnumbered session, it reports lost holds as an error instead.
func (h handler) Renew(ctx context.Context, secret string) (time.Duration, []link.Claim, error) {
	start := h.srv.LeaseClock()
	s, err := h.findSession(ctx, secret)
	if err != nil {
		return 0, nil, err
	}
	h.srv.Sleep(h.srv.untilRenewalBatch(s.ttl), ctx.Done())
	renewedAt := h.srv.LeaseClock()
	if _, err := h.srv.proposeForSession(ctx, s, nil /* in every group */, s.command(wire.Renew, noLockName, noRequestSeq)); err != nil {
		return 0, nil, err
	}
	lost, live := h.srv.sessionStatus(s)
	switch {
	case !live: // the session has ended since the renewal, and its list of lost holds is gone
		return 0, nil, errUnknownSession
	case len(lost) > 0 && !s.numbered:
		return 0, nil, errReleasedByForce(lost)
	}
	return h.srv.leaseOf(s, start, renewedAt), lost, nil
}

// sessionStatus returns the lost holds that the caller has not released yet. It also reports whether the session is
// live in all groups.
func (sv *service) sessionStatus(s serviceSession) (lost []link.Claim, live bool) {
	live = true
	for _, g := range sv.groups {
		g.Machine.View(func(state lockfsm.View) {
			live = live && state.Registry().Session(s.id) != nil
			for _, l := range state.RevokedHolds(s.id) {
				lost = append(lost, link.Claim{Name: l.Name, Number: l.RequestSeq})
			}
		})
	}
	return lost, live
}

// errReleasedByForce reports lost holds when the response has no field for them. The session's user must acknowledge
// the loss by calling Release.
func errReleasedByForce(lost []link.Claim) error {
	what := "a lock"
	if len(lost) > 0 {
		what = strconv.Quote(lost[0].Name)
	}
	return fmt.Errorf("%w: an operator released %s by force: stop using it and call Release, or the session will not be renewed",
		errs.ErrNotHeld, what)
}

// untilRenewalBatch returns the time until the next renewal batch. Batches are at fixed intervals, which lets many
// sessions share a log entry.
func (sv *service) untilRenewalBatch(ttl time.Duration) time.Duration {
	interval := min(ttl/32, sv.ElectionTimeout/8)
	return interval - sv.Uptime()%interval
}

// proposeForSession proposes one command in each group. If target is nil, all groups get c. Otherwise target gets c and
// the others get a renewal, because the caller has one lease for all its locks.
func (sv *service) proposeForSession(ctx context.Context, s serviceSession, target *serviceGroup, c wire.Command) (result commandResult, err error) {
	err = proc.Parallel(sv.groups, func(g *serviceGroup) (err error) {
		switch target {
		case g:
			result, err = g.propose(ctx, c)
		case nil:
			_, err = g.propose(ctx, c)
		default:
			_, err = g.propose(ctx, s.command(wire.Renew, noLockName, noRequestSeq))
		}
		return err
	})
	if errors.Is(err, errs.ErrRevoked) {
		lost, _ := sv.sessionStatus(s)
		err = errReleasedByForce(lost)
	}
	return result, err
}

// leaseOf returns how long the caller may depend on the session, counted from before it sent its request. The request
// arrived at start, and this replica sent the last renewal at renewedAt. The time between the two extends the lease,
// less a margin for clock drift.
func (sv *service) leaseOf(s serviceSession, start, renewedAt time.Duration) time.Duration {
	return sv.backend.limitLease(sessions.Trust(s.ttl)+session.DiscountDrift(renewedAt-start), start)
}

// closeSession closes a session in all groups.
func (h handler) closeSession(ctx context.Context, secret string) error {
	s, err := h.findSession(ctx, secret)
	if err == nil {
		_, err = h.srv.proposeForSession(ctx, s, nil /* in every group */, s.command(wire.Close, noLockName, noRequestSeq))
	}
	return err
}

// A serviceSession is a lock-service session as the state machine records it.
type serviceSession struct {
	id       sessions.ID
	ttl      time.Duration
	owner    string
	numbered bool // the caller numbers its claims; false only if an earlier release has opened the session
}

// command returns a command that performs op on behalf of the session. name and requestSeq identify a claim.
func (s serviceSession) command(op wire.Op, name string, requestSeq uint64) wire.Command {
	return wire.Command{Op: wire.ForServiceSession, Name: name, RequestSeq: requestSeq, Extras: &wire.Extras{Target: s.id, Kind: uint8(op)}}
}

// checkClaimNumber checks that a call has a claim number if and only if its session is numbered.
func (s serviceSession) checkClaimNumber(c link.Claim) error {
	switch {
	case s.numbered && c.Number == 0:
		return check.Invalid("number", "0", fmt.Sprintf(`must be 1 or more, as in {"session_id":"...","name":%s,"number":1}: `+
			"a new claim takes the next number, and its repeats and its Release carry the same one", jsonString(c.Name)))
	case !s.numbered && c.Number != 0:
		return s.unnumberedError()
	}
	return nil
}

// jsonString quotes text for a request that an error shows.
func jsonString(text string) []byte {
	quoted, _ := json.Marshal(text) // a string cannot fail
	return quoted
}
