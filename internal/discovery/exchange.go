package discovery

import (
	"cmp"
	"context"
	"fmt"
	"net"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file writes and reads the messages that an instance exchanges with the others.

// serveAt replaces the transport with one that accepts from listener, or only dials if that is nil.
func (in *Instance) serveAt(listener net.Listener) {
	engine := in.cfg.Engine
	t := peer.New(peer.Config{
		Self:     peer.Identity{Cluster: in.Cluster, ElectionTimeout: in.ElectionTimeout},
		Listener: listener, Network: engine.Network(), Auth: engine.Auth, InstanceStream: in.serve, InstanceRevision: exchange.Revision,
		Logger: in.Log, CPUStarvationSlack: in.Scheduling.Slack, Schedule: &in.schedule,
	})
	in.contacts.closeTransport()
	in.contacts.transport.Store(t)
	t.Open()
}

// exchange sends request with this instance's report over s, or over a new stream if s is nil, and takes in the report
// of the response. It returns the stream unless it fails. It needs no timeout, since a stream closes when its other end
// falls silent.
func (in *Instance) exchange(ctx context.Context, address string, s *peer.Stream, request exchange.Message) (response exchange.Message, _ *peer.Stream, err error) {
	startedAt := in.Uptime()
	isNew := s == nil
	if isNew {
		s, err = in.contacts.dial(ctx, address)
		if err != nil && ctx.Err() == nil {
			in.noteDialError(ctx, address, err)
		}
		if err == nil {
			err = in.checkRelease(ctx, address, s)
		}
	}
	askedAt := in.LeaseClock()
	if err == nil {
		defer context.AfterFunc(ctx, s.Close)()
		response, err = exchange.RoundTrip(s, in.withReport(request, address))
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
		in.peerAtLocked(address).TriedAt = startedAt
		in.readClockLocked(response.Report, askedAt)
		return response, s, nil
	}
	if s != nil {
		s.Close()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.noteFailureLocked(address, err)
	if isNew {
		in.peerAtLocked(address).TriedAt = startedAt
	}
	return response, nil, err
}

// noteFailureLocked takes in that an exchange with address has failed.
func (in *Instance) noteFailureLocked(address string, err error) {
	in.contacts.atLocked(address).calledAt = in.Uptime()
	p := in.peerAtLocked(address)
	p.Err = err
	p.HasOtherCredentials = peer.MismatchOf(err) != 0
	p.FailedAt = in.Uptime()
}

// withReport adds this instance's report to a message for the instance at address.
func (in *Instance) withReport(m exchange.Message, address string) exchange.Message {
	in.mu.Lock()
	defer in.mu.Unlock()
	m.Report = in.reportLocked()
	m.ListsYou = in.state.List.Has(address)
	m.Stalled = in.rollout.stalled
	if p := in.state.Peers[address]; p != nil && p.Report != nil {
		m.ListsYourCluster = rules.MostMembers(p.Report.Cluster, in.state.List.Has)
		m.Promise = rules.PromiseTo(in.state, in.now(), p)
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
		case request.Report.IsOfOlderRelease():
			_ = exchange.Send(s, in.refuseOlder(request.Report.Address)) // the stream ends either way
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
		case request.Retire != 0 && request.Report.Replica != nil:
			err = in.retire(request.Report.Cluster, request.Retire, request.Report.Replica.ID)
		}
		if err != nil {
			response.Refusal = err.Error()
		}
		if exchange.Send(s, in.withReport(response, request.Report.Address)) != nil {
			return
		}
	}
}

// reportFromLocked returns the current report of the instance at address, which may be this one, or nil if it does not
// answer.
func (in *Instance) reportFromLocked(address string) *report.Report {
	if address == in.state.Address() {
		return in.reportLocked()
	}
	return in.state.ReportFrom(in.now(), address)
}

// reportLocked returns this instance's report.
func (in *Instance) reportLocked() *report.Report {
	now := in.now()
	in.seq++
	r := rules.OwnReport(in.state, now, in.view.Explain.Founding)
	r.Seq = in.seq
	r.AgreedTime = in.clocks.agreedTime()

	// The leader chooses the voters by these fields.
	r.Zone = in.cfg.Engine.Zone
	r.Machine = in.cfg.Engine.BootID
	r.Level = in.MaxLevel
	r.Age = in.ageLocked()
	r.Leaving = in.state.Leaving || in.address.moving
	r.Moving = r.Leaving && !in.state.Leaving
	r.Goodbye = in.state.Leaving && (in.hosted == nil || in.hosted.links.Err() != nil)
	r.Hurried = in.hurried
	r.Available = in.isAvailableLocked()

	r.AcceptsOneCredential = in.cfg.Engine.Auth.AcceptsOneCredential()

	// The rest is for operators.
	r.Waiting = in.view.Waiting()
	r.SecretCount = in.cfg.Engine.Auth.SecretCount()
	if in.state.HostErr != nil {
		r.HostErr = printable.Escape(in.state.HostErr.Error())
	}
	in.names.Learn(r, in.state.Cluster(), in.state.Address())
	lacksLeader := r.Cluster != nil && !in.state.HasLeader(now)
	if in.state.IsLeader() || lacksLeader {
		r.Labels = in.names.Labels(r.Cluster)
	}
	return r
}

// observe takes in the report of a message.
func (in *Instance) observe(m *exchange.Message) {
	r := m.Report
	in.mu.Lock()
	defer in.mu.Unlock()
	hasEmptyCluster := r.Cluster != nil && len(r.Cluster.Members) == 0
	if r.Address == "" || r.Address == in.state.Address() || hasEmptyCluster {
		return
	}
	now := in.now()
	in.peerAtLocked(r.Address)
	before := in.state.ReportFrom(now, r.Address)
	isLatest := in.state.Hear(now, &state.Message{Report: r, ListsYou: m.ListsYou, ListsYourCluster: m.ListsYourCluster, Promise: m.Promise})
	if !isLatest {
		return
	}
	in.names.Learn(r, in.state.Cluster(), in.state.Address())
	if in.state.Address() == "" {
		return // it only looks for a shared answer
	}
	if m.ListsYou && !in.state.List.Has(r.Address) {
		in.state.List.MayBeBehind = true
	}
	if before == nil || affectsPlan(before, r) {
		proc.Signal(in.replan)
	}
	in.hurryForLocked(r)
	in.yieldLocked(now, r)
	hasPromised := in.state.MakePromise(now, r)
	if hasPromised {
		in.Changed.Notify() // recordLoop passes the promise on to the next process
	}
	awaitsProof := in.awaitsProofLocked(now, r)
	if !awaitsProof {
		in.maybeAdoptLocked(now, r)
		in.learnLocked(now, r, m.ListsYou)
	}
	in.noteRecentHostLocked(now, r)
}

// affectsPlan reports whether the leader might act differently on one of two reports from an address.
func affectsPlan(a, b *report.Report) bool {
	stage := func(r *report.Report) [7]any {
		s := cmp.Or(r.Replica, new(report.ReplicaState))
		return [7]any{r.Leaving, r.Available, r.Cluster != nil, s.ID != 0, s.Ready, s.Drained, s.Leader}
	}
	return a.Instance != b.Instance || stage(a) != stage(b)
}

// peerAtLocked returns the peer at address, and adds it if it is new. Every peer has a contact, by which it is forgotten.
func (in *Instance) peerAtLocked(address string) *state.Peer {
	in.contacts.atLocked(address)
	return in.state.PeerAt(address)
}
