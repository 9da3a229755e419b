package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

const (
	// failureTTL is how long a failed dial is remembered. Any caller that needs the replica retries much sooner.
	failureTTL = time.Minute

	// logInterval is the minimum time between identical warnings, and maxLogged the maximum number of distinct warnings
	// in that time.
	logInterval = time.Minute
	maxLogged   = 64

	// maxForeign bounds the number of processes of other clusters that are tracked.
	maxForeign = 8
)

// A dialFailure describes a series of consecutive failed dials to one replica.
type dialFailure struct {
	err             error
	firstAt, lastAt time.Time // times of the first and the last failure
	helloReceived   bool      // the replica has sent a valid hello (handshake message) since the last failure
}

// A foreignPeer is a process of another cluster.
type foreignPeer struct{ address, description string }

// A failureTracker records recent connection failures, to help operators find out why a replica is missing. It also
// rate-limits warnings.
type failureTracker struct {
	mu          sync.Mutex
	byReplica   map[uint64]dialFailure
	lastReached map[uint64]time.Time      // when each replica was last reached
	logged      map[string]time.Time      // when each warning was last logged
	foreign     map[foreignPeer]time.Time // when each process of another cluster was last rejected
}

func newFailureTracker() *failureTracker {
	return &failureTracker{byReplica: make(map[uint64]dialFailure), lastReached: make(map[uint64]time.Time),
		logged: make(map[string]time.Time), foreign: make(map[foreignPeer]time.Time)}
}

// recordDial records the result of a dial. It ignores a network error of a dial that started before the last success,
// since a dial to a dead DNS record can time out after a newer dial has succeeded.
func (ft *failureTracker) recordDial(replica uint64, started time.Time, err error) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	switch last, now := ft.byReplica[replica], time.Now(); {
	case err == nil:
		delete(ft.byReplica, replica)
		// Drop old entries, or those of removed replicas would accumulate.
		maps.DeleteFunc(ft.lastReached, func(_ uint64, at time.Time) bool { return now.Sub(at) >= failureTTL })
		ft.lastReached[replica] = now
	case errors.Is(err, context.Canceled), started.Before(ft.lastReached[replica]) && !IsRejected(err):
	case now.Sub(last.lastAt) < failureTTL:
		ft.byReplica[replica] = dialFailure{err: err, firstAt: last.firstAt, lastAt: now}
	default:
		ft.byReplica[replica] = dialFailure{err: err, firstAt: now, lastAt: now}
	}
}

// recordHello records a hello from replica. This does not prove that dials to it work.
func (ft *failureTracker) recordHello(replica uint64) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	if last, ok := ft.byReplica[replica]; ok {
		last.helloReceived = true
		ft.byReplica[replica] = last
	}
}

// recent returns the failures within the last failureTTL.
func (ft *failureTracker) recent() map[uint64]dialFailure {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	maps.DeleteFunc(ft.byReplica, func(_ uint64, last dialFailure) bool { return time.Since(last.lastAt) >= failureTTL })
	return maps.Clone(ft.byReplica)
}

// last returns the failure of replica, if it has one within the last failureTTL.
func (ft *failureTracker) last(replica uint64) (dialFailure, bool) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	last, ok := ft.byReplica[replica]
	return last, ok && time.Since(last.lastAt) < failureTTL
}

// recordForeign records that a process of another cluster was rejected.
func (ft *failureTracker) recordForeign(f foreignPeer) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	ft.expireForeignLocked()
	if _, ok := ft.foreign[f]; ok || len(ft.foreign) < maxForeign {
		ft.foreign[f] = time.Now()
	}
}

// forgetForeign drops the entries for address, which now belongs to a replica of this cluster.
func (ft *failureTracker) forgetForeign(address string) {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	maps.DeleteFunc(ft.foreign, func(f foreignPeer, _ time.Time) bool { return hostport.Same(f.address, address) })
}

func (ft *failureTracker) expireForeignLocked() {
	maps.DeleteFunc(ft.foreign, func(_ foreignPeer, at time.Time) bool { return time.Since(at) >= failureTTL })
}

// shouldLog reports whether message should be logged now. Unauthenticated clients can cause any number of distinct
// messages, so their count is limited too.
func (ft *failureTracker) shouldLog(message string) bool {
	ft.mu.Lock()
	defer ft.mu.Unlock()
	maps.DeleteFunc(ft.logged, func(_ string, at time.Time) bool { return time.Since(at) >= logInterval })
	if _, ok := ft.logged[message]; ok || len(ft.logged) >= maxLogged {
		return false
	}
	ft.logged[message] = time.Now()
	return true
}

// ForeignPeers describes the processes of other clusters that were rejected recently.
func (t *Transport) ForeignPeers() []string {
	t.failures.mu.Lock()
	defer t.failures.mu.Unlock()
	t.failures.expireForeignLocked()
	var all []string
	for f, at := range t.failures.foreign {
		all = append(all, fmt.Sprintf("%s (last refused %v ago)", f.description, time.Since(at).Round(time.Second)))
	}
	slices.Sort(all)
	return all
}

// Unreachable returns an error for each replica that recently failed a dial and has not recovered, and for each replica
// ID that was seen with two different data directories.
func (t *Transport) Unreachable() map[uint64]error {
	all := make(map[uint64]error)
	for replica, failure := range t.failures.recent() {
		if !failure.helloReceived && !t.recovered(replica, failure) {
			all[replica] = failure.err
		}
	}
	maps.Copy(all, t.cfg.Store.Conflicts())
	return all
}

// Undialable returns how long all dials to replica have been failing, and the last error. It returns 0 and nil if an
// outbound connection to the replica is open, or if the last failure is so old that the replica is evidently no longer
// being dialed. Messages from an undialable replica may still arrive, since a network can fail in one direction.
func (t *Transport) Undialable(replica uint64) (time.Duration, error) {
	failed, ok := t.failures.last(replica)
	if !ok || time.Since(failed.lastAt) > t.baseTimeoutTimes(maxHandshakeFactor+rejectedBackoffFactor) || t.connected(replica) {
		return 0, nil
	}
	return failed.lastAt.Sub(failed.firstAt), failed.err
}

// Outdated reports whether a failure from Unreachable describes an outage that has ended, given that its replica was heard
// from at the time heard, perhaps only by a third replica. That proves nothing while dials keep failing, since a network can
// fail between two hosts only. Nor does it disprove a rejection or a TLS error, which would recur at the next dial.
func (t *Transport) Outdated(failure error, heard time.Time) bool {
	dial, ok := errors.AsType[*DialError](failure)
	if !ok || !heard.After(dial.at) || IsRejected(failure) {
		return false
	}
	_, stillFailing := t.Undialable(dial.replica)
	return stillFailing == nil
}

// OutboundOnly reports whether there is an outbound connection to replica but no inbound one. Nothing is then received
// from the replica, since its messages arrive only on inbound connections.
func (t *Transport) OutboundOnly(replica uint64) bool {
	t.mu.Lock()
	inbound := len(t.inbound[replica])
	t.mu.Unlock()
	return inbound == 0 && t.connected(replica)
}

// recovered reports whether there was contact with replica after a dial timed out, and an outbound connection to it is
// established. Contact alone is not enough, since a network can fail in one direction. Other failures, such as an
// expired certificate, leave existing connections intact, so they never count as recovered.
func (t *Transport) recovered(replica uint64, failed dialFailure) bool {
	heard, ok := t.lastContactTime(replica)
	return isTimeout(failed.err) && ok && heard.After(failed.lastAt) && t.connected(replica)
}

// connected reports whether an outbound connection to replica is established.
func (t *Transport) connected(replica uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.outbound {
		if c.replica == replica && c.outboundEstablished {
			return true
		}
	}
	return false
}
