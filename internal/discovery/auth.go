package discovery

import (
	"cmp"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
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
		if m := cmp.Or(peer.MismatchOf(err), t.InboundMismatch(address)); m != 0 {
			return health.DescribeMismatch(m, in.nameOf(address))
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

func (in *Instance) describeClosingPeer(address string) string {
	problem := "Options.TLS is set here, and " + in.nameOf(address) + " closes the connection, as an instance without TLS may"
	if len(in.cfg.Engine.Auth.Secrets) > 0 {
		problem = "Options.Secrets is set here, and " + in.nameOf(address) + " closes the connection, as an instance without a secret may"
	}
	return health.Advise(problem, health.TurnAuthAdvice)
}

// authTargetsLocked returns the listed addresses that an instance with AllowPlaintext calls for the sake of
// FindAuthError: each one once before it joins, and then those that have refused it.
func (in *Instance) authTargetsLocked() (targets []string) {
	if !in.cfg.Engine.Auth.AllowPlaintext {
		return nil
	}
	for _, address := range in.state.List.Addresses {
		c := in.contacts[address]
		isUntried := c == nil && !proc.IsClosed(in.joined)
		if isUntried || peer.IsAuthError(in.exchangeErrorLocked(address)) {
			targets = append(targets, address)
		}
	}
	return targets
}

// FindAuthError returns the name of a listed instance at which authentication has failed, and the error. The error is
// nil if there is no such instance.
func (in *Instance) FindAuthError() (name string, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, address := range in.state.List.Addresses {
		if err := in.exchangeErrorLocked(address); peer.IsAuthError(err) {
			return in.nameOf(address), err
		}
	}
	return "", nil
}
