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
	// troubleTime is how long a failure to reach a replica is remembered: whoever
	// needs the replica tries again much sooner.
	troubleTime = time.Minute

	// sayPause is how often the same complaint is logged, and maxSaid how many
	// different ones are in that time.
	sayPause = time.Minute
	maxSaid  = 64

	// maxForeign bounds how many processes of other clusters are named at once.
	maxForeign = 8
)

// trouble is why a replica could not be reached.
type trouble struct {
	err       error
	since, at time.Time // the first and the last of the dials that have failed in a row
	greeted   bool      // the replica has greeted this one since the last
}

// A foreigner is a process of another cluster.
type foreigner struct{ address, description string }

// troubles are kept for those who look for the cause when a replica is missing.
type troubles struct {
	mu      sync.Mutex
	with    map[uint64]trouble
	cleared map[uint64]time.Time // when each replica was last reached
	said    map[string]time.Time
	foreign map[foreigner]time.Time // when each process of another cluster was last refused
}

func newTroubles() *troubles {
	return &troubles{with: make(map[uint64]trouble), cleared: make(map[uint64]time.Time),
		said: make(map[string]time.Time), foreign: make(map[foreigner]time.Time)}
}

// dialled records how a dial of a replica ended. One that waited for a dead record may fail after a later one has succeeded.
func (t *troubles) dialled(replica uint64, begun time.Time, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch last, now := t.with[replica], time.Now(); {
	case err == nil:
		delete(t.with, replica)
		maps.DeleteFunc(t.cleared, func(_ uint64, at time.Time) bool { return now.Sub(at) >= troubleTime }) // ids are not reused
		t.cleared[replica] = now
	case errors.Is(err, context.Canceled), begun.Before(t.cleared[replica]) && !Rejected(err):
	case now.Sub(last.at) < troubleTime:
		t.with[replica] = trouble{err: err, since: last.since, at: now}
	default:
		t.with[replica] = trouble{err: err, since: now, at: now}
	}
}

// greeted records that a replica has greeted this one, which does not prove that the other direction works.
func (t *troubles) greeted(replica uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, ok := t.with[replica]; ok {
		last.greeted = true
		t.with[replica] = last
	}
}

// recent returns the dials that have failed of late.
func (t *troubles) recent() map[uint64]trouble {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.with, func(_ uint64, last trouble) bool { return time.Since(last.at) >= troubleTime })
	return maps.Clone(t.with)
}

// last returns the entry of one replica in recent.
func (t *troubles) last(replica uint64) (trouble, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last, ok := t.with[replica]
	return last, ok && time.Since(last.at) < troubleTime
}

// noteForeign records that a process of another cluster was refused.
func (t *troubles) noteForeign(f foreigner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireForeignLocked()
	if _, ok := t.foreign[f]; ok || len(t.foreign) < maxForeign {
		t.foreign[f] = time.Now()
	}
}

// forgetForeign records that a replica of this cluster has the address now.
func (t *troubles) forgetForeign(address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.foreign, func(f foreigner, _ time.Time) bool { return hostport.Same(f.address, address) })
}

func (t *troubles) expireForeignLocked() {
	maps.DeleteFunc(t.foreign, func(_ foreigner, at time.Time) bool { return time.Since(at) >= troubleTime })
}

// first tells whether a complaint is to be logged. Strangers can cause them, so
// that there may be any number.
func (t *troubles) first(complaint string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.said, func(_ string, at time.Time) bool { return time.Since(at) >= sayPause })
	if _, ok := t.said[complaint]; ok || len(t.said) >= maxSaid {
		return false
	}
	t.said[complaint] = time.Now()
	return true
}

// Foreign describes the processes of other clusters that were refused of late.
func (t *Transport) Foreign() []string {
	t.trouble.mu.Lock()
	defer t.trouble.mu.Unlock()
	t.trouble.expireForeignLocked()
	var all []string
	for f, at := range t.trouble.foreign {
		all = append(all, fmt.Sprintf("%s (last refused %v ago)", f.description, time.Since(at).Round(time.Second)))
	}
	slices.Sort(all)
	return all
}

// Unreachable returns why replicas could not be reached of late: those to whom a
// connection failed and who have not recovered since, and those of whom two storages
// are known.
func (t *Transport) Unreachable() map[uint64]error {
	all := make(map[uint64]error)
	for replica, trouble := range t.trouble.recent() {
		if !trouble.greeted && !t.recovered(replica, trouble) {
			all[replica] = trouble.err
		}
	}
	maps.Copy(all, t.cfg.Book.Disputes())
	return all
}

// Undialable returns for how long every dial of a replica has failed, and why, while no connection to it is open. Such a
// replica may be heard all the same, since the network can work one way only. The error is nil if nobody keeps dialling it.
func (t *Transport) Undialable(replica uint64) (time.Duration, error) {
	failed, ok := t.trouble.last(replica)
	if !ok || time.Since(failed.at) > t.base(maxHandshake+refusedPause) || t.connected(replica) {
		return 0, nil
	}
	return failed.at.Sub(failed.since), failed.err
}

// OutboundOnly reports whether a connection to a replica is open, and none from it. Its messages come only on the latter.
func (t *Transport) OutboundOnly(replica uint64) bool {
	t.mu.Lock()
	inbound := len(t.inbound[replica])
	t.mu.Unlock()
	return inbound == 0 && t.connected(replica)
}

// recovered reports whether replica was heard after a dial timed out, and a connection to it is established. To be heard is not
// enough, since the network may work one way only. Other failures, such as an expired certificate, spare old connections and persist.
func (t *Transport) recovered(replica uint64, failed trouble) bool {
	heard, ok := t.heardAt(replica)
	return isTimeout(failed.err) && ok && heard.After(failed.at) && t.connected(replica)
}

// connected reports whether a connection that this replica has dialled to another is open.
func (t *Transport) connected(replica uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.outbound {
		if c.replica == replica && c.welcomed {
			return true
		}
	}
	return false
}
