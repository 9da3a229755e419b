package discovery

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file describes the listed addresses from which an instance has no report. No decision depends on it.

// A wrongResponse is the failure of an exchange with a process that does respond.
type wrongResponse struct{ error }

// silentAddressesLocked returns the listed addresses at which the latest exchange has failed. Only the founder calls
// every address, so a missing report alone shows nothing.
func (in *Instance) silentAddressesLocked() []string {
	return slices.DeleteFunc(slices.Clone(in.state.List.Addresses), func(address string) bool {
		return address == in.state.Address() || in.exchangeErrorLocked(address) == nil
	})
}

func (in *Instance) exchangeErrorLocked(address string) error {
	if c := in.contacts[address]; c != nil {
		return c.Err
	}
	return nil
}

// describeSilenceLocked says why there is no report from the addresses. There must be at least one.
func (in *Instance) describeSilenceLocked(addresses []string) health.Message {
	respondsWithError := func(address string) bool {
		err := in.exchangeErrorLocked(address)
		return peer.IsRejected(err) || errors.As(err, new(wrongResponse))
	}
	var silent []string
	for _, address := range addresses {
		if !respondsWithError(address) {
			silent = append(silent, in.nameOf(address))
		}
	}
	if i := slices.IndexFunc(addresses, respondsWithError); i >= 0 { // it comes first, since a restart would not help
		err := in.exchangeErrorLocked(addresses[i])
		m := health.Message{
			Problem: in.nameOf(addresses[i]) + " responds with an error: " + printable.Escape(err.Error()),
			Step:    stepForError(err),
		}
		if len(silent) > 0 {
			m.Details = health.DescribeSilence(silent)
		}
		return m
	}
	m := health.Message{Problem: health.DescribeSilence(silent)}
	if err := in.exchangeErrorLocked(addresses[0]); err != nil {
		m.Details = printable.Escape(silent[0] + ": " + describeExchangeError(err) + listenHint(addresses[0], err))
	}
	return m
}

// stepForError returns what to do about an instance that has responded with err.
func stepForError(err error) string {
	if rejection, ok := errors.AsType[*peer.Rejection](err); ok && rejection.Code == peer.CodeWrongCluster {
		return "Give all instances the same Options.Cluster, or undo the update that has changed it"
	}
	if m := peer.MismatchOf(err); m != 0 {
		return health.AdviceFor(m)
	}
	return "If this lasts, compare the options, certificates and discovery lists of the instances"
}

// silenceObstacleLocked says that a founding waits for the addresses. It does not mention that they could leave the
// list instead: an operator who unlists a running instance risks a second cluster.
func (in *Instance) silenceObstacleLocked(addresses []string) string {
	const rule = "to bootstrap a new cluster, every address in the discovery list must respond"
	m := in.describeSilenceLocked(addresses)
	if m.Details == "" {
		m.Details = rule
	} else {
		m.Details = rule + "; " + m.Details
	}
	return m.String()
}

func describeExchangeError(err error) string {
	if peer.MayLackTLS(err) {
		return "it accepts the connection and closes it, like the proxy of a stopped instance, or an old release without TLS"
	}
	return err.Error()
}

// listenHint returns advice to append to err, the failure of a dial, or "".
func listenHint(address string, err error) string {
	if list.IPOf(address).IsValid() || !errors.Is(err, syscall.ECONNREFUSED) {
		return ""
	}
	_, port, _ := net.SplitHostPort(address)
	return fmt.Sprintf(". If that instance runs, its own machine may resolve its name to a loopback address such as 127.0.1.1: set its Listen to %q", ":"+port)
}
