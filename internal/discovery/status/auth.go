package status

import (
	"net"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// This file reports listed instances that have other credentials.

// authWarning names a listed instance whose Secrets or TLS do not match those of this one, or returns "".
func (v *View) authWarning() string {
	t := v.Transport()
	suspicion := ""
	for _, address := range v.State.List.Addresses {
		if t == nil || address == v.State.Address() || v.reportFrom(address) != nil {
			continue
		}
		err := v.exchangeError(address)
		if m := peer.MismatchOf(err); m != 0 {
			return health.DescribeMismatch(m, v.Names.Of(address))
		}
		if m := t.InboundMismatch(address); m != 0 {
			return health.DescribeMismatch(m, v.nameOfDialer(address))
		}
		// The proxy of a dead instance closes the connection too, but does not respond to the plaintext of noteDialError.
		// Only an instance that tracks a rollout sends that plaintext. With Join, a guess would hide the step that ends an outage.
		isProbed, isMismatch := v.Probed(address)
		mayGuess := !isProbed && !v.State.Join
		mayBeInstance := mayGuess || isMismatch
		mayLackTLS := peer.MayLackTLS(err) && mayBeInstance
		if mayLackTLS && suspicion == "" && !v.State.IsEstablished() {
			suspicion = v.describeClosingPeer(address)
		}
	}
	return suspicion
}

// nameOfDialer names the instance that has dialed from the host of address. A refused connection does not show which
// of several instances on one host it came from.
func (v *View) nameOfDialer(address string) string {
	host, _, _ := net.SplitHostPort(address)
	isOtherOnHost := func(other string) bool {
		otherHost, _, _ := net.SplitHostPort(other)
		return otherHost == host && other != address && other != v.State.Address()
	}
	if slices.ContainsFunc(v.State.List.Addresses, isOtherOnHost) {
		return "a process at " + host
	}
	return v.Names.Of(address)
}

func (v *View) describeClosingPeer(address string) string {
	problem := "Options.TLS is set here, and " + v.Names.Of(address) + " closes the connection, as an instance without TLS may"
	if len(v.Auth.Secrets) > 0 {
		problem = "Options.Secrets is set here, and " + v.Names.Of(address) + " closes the connection, as an instance without a secret may"
	}
	return health.Advise(problem, health.TurnAuthAdvice)
}
