package discovery

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"math"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/link"
)

// maxClients is the limit on the clients of a hosted replica. It must not be reached, but a replica multiplies it.
const maxClients = math.MaxInt32

// Route returns the route of this instance's client. It leads only to voters of the cluster that the instance follows,
// and its links close when the instance gives that cluster up.
func (in *Instance) Route() link.Route {
	newDial := func() link.Dial { return newLinkDialer(in).dial }
	return link.Route{
		Dial:        newDial(),
		NewDialSlot: newDial,
		Addresses:   func() int { return max(int(in.numVoters.Load()), 1) },
	}
}

// A linkDialer dials the voters in turn. Instance.mu guards it.
type linkDialer struct {
	in       *Instance
	seed     maphash.Seed // gives each instance its own order
	dials    uint64
	lastDial map[string]uint64 // by address
}

func newLinkDialer(in *Instance) *linkDialer {
	return &linkDialer{in: in, seed: maphash.MakeSeed(), lastDial: make(map[string]uint64)}
}

// nextLocked returns the voter that was dialed longest ago. Among those never dialed, the instance's own comes first.
// Silent voters are skipped while there is another, since a dial to a dead machine takes the attempt's whole timeout.
func (d *linkDialer) nextLocked(voters []string) string {
	maps.DeleteFunc(d.lastDial, func(address string, _ uint64) bool { return !slices.Contains(voters, address) })
	if answering := slices.DeleteFunc(slices.Clone(voters), d.isSilentLocked); len(answering) > 0 {
		voters = answering
	}
	rank := func(address string) uint64 {
		if address == d.in.state.Address() {
			return 0
		}
		return maphash.String(d.seed, address)
	}
	next := slices.MinFunc(voters, func(a, b string) int {
		return cmp.Or(cmp.Compare(d.lastDial[a], d.lastDial[b]), cmp.Compare(rank(a), rank(b)))
	})
	d.dials++
	d.lastDial[next] = d.dials
	return next
}

// isSilentLocked reports whether a recent exchange with a voter has failed, or has brought no report yet.
func (d *linkDialer) isSilentLocked(address string) bool {
	if address == d.in.state.Address() {
		return d.in.hosted == nil
	}
	c := d.in.contacts.byAddress[address]
	if c == nil {
		return false
	}
	awaitsReport := c.busy && d.in.reportFromLocked(address) == nil
	return d.in.state.PeerOrZero(address).Err != nil || awaitsReport
}

// refreshLocked asks the members for the present voters at a redial. The leader tells only members of a change, and an
// only voter can hand over and end between two reports of another instance.
func (d *linkDialer) refreshLocked() {
	if in := d.in; d.dials > 1 && in.hosted == nil {
		for _, m := range in.state.Cluster().Members {
			in.contacts.startExchangeLocked(m.Address)
		}
	}
}

// dial implements link.Dial. It waits until the instance follows a cluster that has run.
func (d *linkDialer) dial(ctx context.Context) (link.Stream, error) {
	in := d.in
	for {
		changed := in.Changed.Wait()
		in.mu.Lock()
		lifetime := in.lifetime.ctx
		request := exchange.LinkRequest{Address: in.state.Address()}
		target := ""
		if voters := in.state.Cluster().Voters(); in.state.IsEstablished() && len(voters) > 0 {
			request.Cluster = in.state.Cluster().ID
			target = d.nextLocked(slices.Collect(maps.Values(voters)))
			d.refreshLocked() // after the choice, since a voter that was just asked counts as silent
		}
		reason := in.view.WaitReason()
		in.mu.Unlock()
		if target != "" {
			return in.openLink(ctx, lifetime, target, &request)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errors.New(reason)
		}
	}
}

// DialHosted opens a link to the hosted replica.
func (in *Instance) DialHosted(ctx context.Context) (link.Stream, error) {
	in.mu.Lock()
	c := in.state.Cluster()
	lifetime := in.lifetime.ctx
	address := in.state.Address()
	in.mu.Unlock()
	if c == nil {
		return nil, state.ErrAbandoned
	}
	return in.openLink(ctx, lifetime, address, &exchange.LinkRequest{Address: address, Cluster: c.ID})
}

// openLink opens a link to the replica at address, which lasts at most until lifetime ends.
func (in *Instance) openLink(ctx, lifetime context.Context, address string, request *exchange.LinkRequest) (link.Stream, error) {
	if address == request.Address {
		clientEnd, serverEnd := link.Pipe()
		if !in.Go(func() { in.serveLink(request, serverEnd) }) {
			return nil, in.Err()
		}
		return clientEnd, nil
	}
	s, err := in.contacts.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	if err := exchange.Send(s, exchange.Message{Link: request}); err != nil {
		s.Close()
		return nil, err
	}
	return boundLink{s, context.AfterFunc(lifetime, s.Close)}, nil
}

// A boundLink is a link that a context may close.
type boundLink struct {
	link.Stream
	unbind func() bool
}

func (l boundLink) Close() {
	l.unbind()
	l.Stream.Close()
}

// serveLink connects a client's link to the hosted replica, or closes it if there is none in the requested cluster.
func (in *Instance) serveLink(request *exchange.LinkRequest, s link.Stream) {
	defer s.Close()
	in.mu.Lock()
	h := in.hosted
	var r Replica
	hostsCluster := h != nil && h.Cluster.ID == request.Cluster
	if hostsCluster && h.links.Err() == nil && in.MayServe() {
		r = h.node
	}
	in.mu.Unlock()
	if r != nil { // each instance is a tenant of its own, even if several share a machine
		_ = r.Serve(h.links, &link.Caller{Host: cmp.Or(request.Address, "unknown"), Instance: true, MaxClients: maxClients}, s) // Serve logs the errors that matter
	}
}
