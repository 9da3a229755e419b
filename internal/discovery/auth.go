package discovery

import (
	"net"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// This file reports listed instances that have other credentials. No founding or grant depends on this file.

// authWarningLocked names a listed instance whose Secrets or TLS do not match those of this one, or returns "".
func (in *Instance) authWarningLocked() string {
	t := in.transport.Load()
	suspicion := ""
	for _, address := range in.state.List.Addresses {
		if t == nil || address == in.state.Address() || in.reportFromLocked(address) != nil {
			continue
		}
		err := in.exchangeErrorLocked(address)
		if m := peer.MismatchOf(err); m != 0 {
			return health.DescribeMismatch(m, in.nameOf(address))
		}
		if m := t.InboundMismatch(address); m != 0 {
			return health.DescribeMismatch(m, in.nameOfDialerLocked(address))
		}
		// The proxy of a dead instance closes the connection too, but does not respond to the plaintext of noteDialError.
		// Only an instance that tracks a rollout sends that plaintext. With Join, a guess would hide the step that ends an outage.
		mayGuess := !in.rollout.needsOutcome(address) && !in.cfg.Engine.Join
		mayBeInstance := mayGuess || in.rollout.outcomes[address] == outcomeMismatch
		mayLackTLS := peer.MayLackTLS(err) && mayBeInstance
		if mayLackTLS && suspicion == "" && !in.state.IsEstablished() {
			suspicion = in.describeClosingPeer(address)
		}
	}
	return suspicion
}

// nameOfDialerLocked names the instance that has dialed from the host of address. A refused connection does not show which
// of several instances on one host it came from.
func (in *Instance) nameOfDialerLocked(address string) string {
	host, _, _ := net.SplitHostPort(address)
	isOtherOnHost := func(other string) bool {
		otherHost, _, _ := net.SplitHostPort(other)
		return otherHost == host && other != address && other != in.state.Address()
	}
	if slices.ContainsFunc(in.state.List.Addresses, isOtherOnHost) {
		return "a process at " + host
	}
	return in.nameOf(address)
}

func (in *Instance) describeClosingPeer(address string) string {
	problem := "Options.TLS is set here, and " + in.nameOf(address) + " closes the connection, as an instance without TLS may"
	if len(in.cfg.Engine.Auth.Secrets) > 0 {
		problem = "Options.Secrets is set here, and " + in.nameOf(address) + " closes the connection, as an instance without a secret may"
	}
	return health.Advise(problem, health.TurnAuthAdvice)
}
