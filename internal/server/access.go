package server

import (
	"context"
	"strings"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// authorize asks the application whether the client may apply verb to name, and waits for the decision.
func (cc *clientConn) authorize(ctx context.Context, verb, name string) error {
	if cc.authorizer == nil {
		return nil
	}
	return link.Wait(ctx, []*link.Decision{cc.authorizer.Submit(verb, name)})
}

// filterEntry returns a client's log entry, decoded in e, without the commands that are denied, exceed a quota, or
// still await authorization, and sends the client a rejection for each of them. docs/design/clients.md explains why a
// partial batch is safe.
func (cc *clientConn) filterEntry(g *serverGroup, entry []byte, e *wire.Entry) []byte {
	decisions, all := make([][]*link.Decision, len(e.Commands)), []*link.Decision(nil)
	for i := range e.Commands {
		if verb, names := RequiredAccess(&e.Commands[i]); cc.authorizer != nil {
			for _, name := range names {
				decisions[i] = append(decisions[i], cc.authorizer.Submit(verb, name))
			}
			all = append(all, decisions[i]...)
		}
	}
	link.WaitBriefly(cc.ctx, all)
	admitted := make([]wire.Command, 0, len(e.Commands))
	counted := make(map[protocol.RequestID]bool)
	for i, c := range e.Commands {
		decided, err := link.Poll(decisions[i])
		if decided && err == nil {
			err = cc.reserveQuota(g, e.Batch, &c, counted)
		}
		if decided && err == nil {
			admitted = append(admitted, c)
			continue
		}
		rejection := protocol.RequestRejection{RequestID: protocol.RequestID{Group: g.Index, Session: c.Session, RequestSeq: c.RequestSeq}, Rejection: protocol.RejectionFor(err)}
		if c.Extras != nil && c.Extras.CallID != 0 { // not an acquire: the command is identified by its call number
			rejection.RequestID = protocol.RequestID{Group: g.Index, Call: c.Extras.CallID}
		}
		if !decided {
			cc.reportPendingAuth(rejection, decisions[i])
			continue
		}
		cc.enqueueFrame(protocol.JSONFrame(protocol.FrameRejection, rejection))
	}
	if len(admitted) == len(e.Commands) {
		return entry
	}
	e.Commands = admitted
	return wire.AppendEntryWithMinVersion(wire.VersionOf(entry), nil, e)
}

// RequiredAccess returns the verb and the names that must be authorized for a command.
func RequiredAccess(c *wire.Command) (verb string, names []string) {
	switch c.Op {
	case wire.Acquire:
		return link.VerbAcquire, []string{c.Name}
	case wire.AcquireWithOptions, wire.AcquireCached: // acquires that may have several names
		return link.VerbAcquire, c.Extras.Names
	case wire.ClaimTick: // claims one scheduled run of a job
		return link.VerbClaim, []string{c.Name}
	case wire.RequestYield, wire.Resize, wire.ForgetJob:
		// These ask a lock's holders to release it, change a semaphore's number of permits, and delete a job's record.
		return link.VerbManage, []string{c.Name}
	}
	return "", nil
}

// reportPendingAuth handles a request that was removed from its entry because it still awaits authorization. It sends
// the client two frames, both of type FrameRejection. The first says that the decision is pending, and the second
// reports the application's decision. If the request is allowed, the second frame carries no error, and the client
// resends the request.
func (cc *clientConn) reportPendingAuth(rejection protocol.RequestRejection, decisions []*link.Decision) {
	select {
	case cc.pendingAuthSem <- struct{}{}:
	default: // too many requests are pending
		rejection.Rejection = protocol.RejectionFor(link.ErrTooManyPending)
		cc.enqueueFrame(protocol.JSONFrame(protocol.FrameRejection, rejection))
		return
	}
	rejection.Pending = true
	cc.enqueueFrame(protocol.JSONFrame(protocol.FrameRejection, rejection))
	cc.wg.Go(func() {
		defer func() { <-cc.pendingAuthSem }()
		rejection.Pending, rejection.Rejection = false, protocol.RejectionFor(link.Wait(cc.ctx, decisions))
		cc.enqueueFrame(protocol.JSONFrame(protocol.FrameRejection, rejection))
	})
}

// reserveQuota counts an acquire against the quotas of the client's tenant (the set of clients that share limits), or
// returns the limit that it exceeds. Besides the quotas, which apply to name prefixes, a tenant has one overall limit.
// checkLimits has already stored the result of that check in cc.tenantLimitErr. counted holds the earlier acquires of
// the same entry.
func (cc *clientConn) reserveQuota(g *serverGroup, batch uint64, cmd *wire.Command, counted map[protocol.RequestID]bool) error {
	verb, names := RequiredAccess(cmd)
	switch {
	case verb != link.VerbAcquire:
		return nil
	case cc.tenantLimitErr != nil || !cc.usage.HasQuotas():
		return cc.tenantLimitErr
	}
	id := protocol.RequestID{Group: g.Index, Session: cmd.Session, RequestSeq: cmd.RequestSeq}
	if counted[id] {
		return tenant.ErrRequestNumberReused
	}
	counted[id] = true
	cloned := make([]string, len(names))
	for i, name := range names {
		cloned[i] = strings.Clone(name) // a name may otherwise pin a large frame
	}
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	return cc.usage.Admit(id, batch, cloned, cmd.Wait)
}
