package status

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file describes the listed addresses from which an instance has no report.

// silentAddresses returns the listed addresses at which the latest exchange has failed. Only the founder calls
// every address, so a missing report alone shows nothing.
func (v *View) silentAddresses() []string {
	return slices.DeleteFunc(slices.Clone(v.State.List.Addresses), func(address string) bool {
		return address == v.State.Address() || v.exchangeError(address) == nil
	})
}

func (v *View) exchangeError(address string) error {
	if p := v.State.Peers[address]; p != nil {
		return p.Err
	}
	return nil
}

// describeSilence says why there is no report from the addresses. There must be at least one.
func (v *View) describeSilence(addresses []string) health.Message {
	respondsWithError := func(address string) bool {
		err := v.exchangeError(address)
		return peer.IsRejected(err) || errors.As(err, new(exchange.WrongResponse))
	}
	var silent []string
	for _, address := range addresses {
		if !respondsWithError(address) {
			silent = append(silent, v.Names.Of(address))
		}
	}
	if i := slices.IndexFunc(addresses, respondsWithError); i >= 0 { // it comes first, since a restart would not help
		err := v.exchangeError(addresses[i])
		m := health.Message{
			Problem: v.Names.Of(addresses[i]) + " responds with an error: " + printable.Escape(err.Error()),
			Step:    stepForError(err),
		}
		if errors.Is(err, exchange.ErrOlderRelease) {
			m = olderRelease(v.Names.Of(addresses[i]))
		}
		if len(silent) > 0 {
			m.Details = health.DescribeSilence(silent)
		}
		return m
	}
	m := health.Message{Problem: health.DescribeSilence(silent)}
	if err := v.exchangeError(addresses[0]); err != nil {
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

// silenceObstacle says that a founding waits for the addresses. It does not mention that they could leave the
// list instead: an operator who unlists a running instance risks a second cluster.
func (v *View) silenceObstacle(addresses []string) string {
	const rule = "to bootstrap a new cluster, every address in the discovery list must respond"
	m := v.describeSilence(addresses)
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
