package discovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// A contact is a peer, with the stream to it. Instance.mu guards it, and its times are uptimes.
type contact struct {
	*state.Peer
	clock reading // from the latest response

	stream   *peer.Stream  // stays open between exchanges; nil if there is none, or while an exchange uses it
	busy     bool          // an exchange is using that stream, or opening it
	released chan struct{} // closed when that exchange ends
	calledAt time.Duration
}

// takeStream reserves the contact's stream, which may be nil, for one exchange. The contact must not be busy.
func (c *contact) takeStream(now time.Duration) *peer.Stream {
	s := c.stream
	c.stream = nil
	c.busy = true
	c.released = make(chan struct{})
	c.calledAt = now
	return s
}

// releaseStream ends the reservation of takeStream. s is nil if the exchange has failed.
func (in *Instance) releaseStream(c *contact, s *peer.Stream) {
	in.mu.Lock()
	defer in.mu.Unlock()
	c.stream = s
	c.busy = false
	close(c.released)
}

func (in *Instance) contactLocked(address string) *contact {
	c := in.contacts[address]
	if c == nil {
		c = &contact{Peer: in.state.PeerAt(address)}
		in.contacts[address] = c
	}
	return c
}

// reportFromLocked returns the current report of the instance at address, which may be this one, or nil if it does not
// answer.
func (in *Instance) reportFromLocked(address string) *report.Report {
	if address == in.state.Address() {
		return in.reportLocked()
	}
	return in.state.ReportFrom(in.now(), address)
}

// forgetContactsLocked closes idle streams, and drops the contacts that have been idle for as long.
func (in *Instance) forgetContactsLocked() {
	idleSince := in.Uptime() - in.times.Patience
	for address, c := range in.contacts {
		if c.busy || c.calledAt > idleSince {
			continue
		}
		if c.stream != nil {
			c.stream.Close()
			c.stream = nil
		}
		if c.HeardAt <= idleSince {
			delete(in.contacts, address)
			delete(in.state.Peers, address)
		}
	}
	in.names.Prune(in.state)
}

// dial opens a stream to the instance at address.
func (in *Instance) dial(ctx context.Context, address string) (*peer.Stream, error) {
	t := in.transport.Load()
	if t == nil {
		return nil, errs.ErrNoQuorum
	}
	return t.DialInstance(ctx, address)
}

// startExchangeLocked exchanges reports with address in the background, unless an exchange is in progress.
func (in *Instance) startExchangeLocked(address string) {
	if address == "" || address == in.state.Address() {
		return
	}
	c := in.contactLocked(address)
	if c.busy {
		return
	}
	stream := c.takeStream(in.Uptime())
	in.Go(func() {
		_, stream, _ = in.exchange(in.Ctx, address, stream, exchange.Message{}) // it records the error
		in.releaseStream(c, stream)
	})
}

// takeOpenStream reserves the open stream to address, and waits briefly if an exchange is using it. It returns nil if it
// gets no stream.
func (in *Instance) takeOpenStream(ctx context.Context, address string) (*contact, *peer.Stream) {
	deadline := in.Uptime() + in.times.Response
	in.mu.Lock()
	defer in.mu.Unlock()
	c := in.contacts[address]
	for c != nil && c.busy {
		released := c.released
		in.mu.Unlock()
		isRunning := in.Sleep(deadline-in.Uptime(), released, ctx.Done())
		in.mu.Lock()
		if !isRunning || ctx.Err() != nil || in.Uptime() >= deadline {
			break
		}
	}
	if c == nil || c.stream == nil {
		return nil, nil
	}
	return c, c.takeStream(in.Uptime())
}

// call sends one request, and returns the response. A refusal is an error.
//
// The steps of a handover prefer the open stream, because the sidecar of a terminating pod may allow no new connection.
// Other requests dial. An invitation must fail behind such a sidecar, since the new replica could not reach its leader.
func (in *Instance) call(ctx context.Context, address string, request exchange.Message) (exchange.Message, error) {
	var owner *contact
	var s *peer.Stream
	if isHandover := request.Promote != 0 || request.Retire != 0; isHandover {
		owner, s = in.takeOpenStream(ctx, address)
	}
	response, s, err := in.exchange(ctx, address, s, request)
	if owner != nil {
		in.releaseStream(owner, s)
	} else if s != nil {
		s.Close()
	}
	if err != nil {
		return response, err
	}
	if response.Refusal != "" {
		return response, errors.New(printable.Escape(response.Refusal))
	}
	return response, nil
}

// exchange sends request with this instance's report over s, or over a new stream if s is nil, and takes in the report
// of the response. It returns the stream unless it fails. It needs no timeout, since a stream closes when its other end
// falls silent.
func (in *Instance) exchange(ctx context.Context, address string, s *peer.Stream, request exchange.Message) (response exchange.Message, _ *peer.Stream, err error) {
	startedAt := in.Uptime()
	isNew := s == nil
	if isNew {
		s, err = in.dial(ctx, address)
		if err != nil && ctx.Err() == nil {
			in.noteDialError(ctx, address, err)
		}
	}
	askedAt := in.LeaseClock()
	if err == nil {
		defer context.AfterFunc(ctx, s.Close)()
		if err = exchange.Send(s, in.withReport(request, address)); err == nil {
			response, err = exchange.ReceiveResponse(s, request)
		}
	}
	if err == nil {
		in.noteMessage(address, &response)
	}
	switch {
	case err != nil:
	case response.Report == nil:
		err = exchange.WrongResponse("the process there is no instance")
	case response.Report.Address == "":
		err = exchange.WrongResponse("the instance there is missing from its own discovery list")
	case response.Report.Address != address:
		err = exchange.WrongResponse(fmt.Sprintf("the instance there has the address %q: each must be listed once, under its Address", response.Report.Address))
	default:
		in.observe(&response)
		in.mu.Lock()
		defer in.mu.Unlock()
		in.contactLocked(address).TriedAt = startedAt
		in.readClockLocked(response.Report, askedAt)
		return response, s, nil
	}
	if s != nil {
		s.Close()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	c := in.contactLocked(address)
	c.Err = err
	c.FailedAt = in.Uptime()
	c.calledAt = in.Uptime()
	if isNew {
		c.TriedAt = startedAt
	}
	return response, nil, err
}

// withReport adds this instance's report to a message for the instance at address.
func (in *Instance) withReport(m exchange.Message, address string) exchange.Message {
	in.mu.Lock()
	defer in.mu.Unlock()
	m.Report = in.reportLocked()
	m.ListsYou = in.state.List.Has(address)
	m.Stalled = in.rollout.stalled
	if c := in.contacts[address]; c != nil && c.Report != nil {
		m.ListsYourCluster = rules.MostMembers(c.Report.Cluster, in.state.List.Has)
		m.Promise = rules.PromiseTo(in.state, in.now(), c.Peer)
	}
	return m
}

// serve handles the requests that another instance sends over a stream.
func (in *Instance) serve(s *peer.Stream) {
	for {
		request, err := exchange.ReceiveRequest(s)
		switch {
		case err != nil:
			return
		case request.Link != nil:
			in.serveLink(request.Link, s)
			return
		case request.Call != nil:
			Forwarding(in).Serve(request.Call, s)
			return
		case request.Table:
			_ = exchange.Send(s, exchange.Message{Rows: in.knownRows()}) // after a failure, the next receive fails too
			continue
		case request.Report == nil:
			return
		}
		in.noteMessage(request.Report.Address, &request)
		in.observe(&request)
		var response exchange.Message
		switch {
		case request.Proposal != nil:
			response.Carryover, err = in.accept(in.Ctx, request.Proposal)
		case request.Invitation != nil:
			err = in.acceptInvitation(request.Invitation, request.Report)
		case request.Promote != 0:
			err = in.promote(request.Report.Cluster, request.Promote)
		case request.Retire != 0:
			in.retire(request.Report.Cluster, request.Retire)
		}
		if err != nil {
			response.Refusal = err.Error()
		}
		if exchange.Send(s, in.withReport(response, request.Report.Address)) != nil {
			return
		}
	}
}
