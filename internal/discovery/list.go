package discovery

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// sampleChanges is the number of changes without a pause from which a list looks like a sample.
const sampleChanges = 3

// A List is the last usable answer of Options.Discover, and what the earlier ones have shown. Its times are uptimes.
type List struct {
	Addresses   []string // canonical and sorted; never modified
	Digest      string
	Err         error // why the last answer was not usable
	MayBeBehind bool  // an instance that the answer lacks has reported since

	// When the first and the last of the consecutive answers with these addresses were requested. since is 0 after an error.
	since, AskedAt time.Duration
	changes        int                      // since the list was last settled
	lastNamed      map[string]time.Duration // by address
	rooted         map[string]bool          // the hosts of those addresses that were written with a trailing dot

	maxAge   time.Duration // see AnswerAge
	history  answerHistory
	Shared   *report.SharedAnswer // has the same addresses, or is nil
	SharedBy string               // the lowest address that is known to share such an answer, or ""
}

// NewList returns a list without an answer. Its answers may be out of date by AnswerAge.
func NewList(answerAge time.Duration) *List {
	return &List{maxAge: answerAge, lastNamed: make(map[string]time.Duration), rooted: make(map[string]bool)}
}

// AnswerAge returns how long a founding must suspect an answer of being out of date.
func (l *List) AnswerAge() time.Duration { return l.maxAge }

// Has reports whether the last usable answer names address.
func (l *List) Has(address string) bool {
	_, found := slices.BinarySearch(l.Addresses, address)
	return found
}

// HasDropped reports whether the list has stopped naming address. An error normally leaves the last answer in force. But
// a lone loopback address may be a wrong answer that every instance has got, so it needs to be confirmed.
func (l *List) HasDropped(address string) bool {
	isLoneLoopback := len(l.Addresses) == 1 && IsLoopback(address)
	return !l.Has(address) || (isLoneLoopback && l.Err != nil)
}

// Record takes in an answer that was requested at AskedAt, and reports whether the addresses have changed. After an
// error, the addresses stay, so that a running cluster outlives its name server.
func (l *List) Record(addresses []string, err error, askedAt, settle time.Duration) (changed bool) {
	if l.Err, l.MayBeBehind = err, false; err != nil {
		l.since, l.Shared, l.SharedBy = 0, nil, ""
		return false
	}
	l.recordNamed(addresses, askedAt)
	if changed = !slices.Equal(addresses, l.Addresses); changed {
		l.Addresses, l.Digest = addresses, fmt.Sprintf("%.12x", sha256.Sum256([]byte(strings.Join(addresses, " "))))
		l.changes++
	}
	if l.AskedAt = askedAt; changed || l.since == 0 {
		l.since = askedAt
	}
	if l.Settled(settle) {
		l.changes = 0
	}
	return changed
}

func (l *List) recordNamed(addresses []string, askedAt time.Duration) {
	for _, address := range addresses {
		l.lastNamed[address] = askedAt
	}
}

// Settled reports whether the answers have had the same addresses, and no error, for the given time.
func (l *List) Settled(settle time.Duration) bool { return l.since != 0 && l.AskedAt-l.since >= settle }

// KeepsChanging reports whether the answers look like samples, since they change without ever settling.
func (l *List) KeepsChanging() bool { return l.changes > sampleChanges }

// NamedAt returns when an answer has last named address, if that is still remembered.
func (l *List) NamedAt(address string) (at time.Duration, ok bool) {
	at, ok = l.lastNamed[address]
	return at, ok
}

// Remembered returns the addresses that any answer has named, until they are forgotten.
func (l *List) Remembered() []string { return slices.Collect(maps.Keys(l.lastNamed)) }

// WasNamed reports whether an answer has named address, which is still remembered.
func (l *List) WasNamed(address string) bool {
	_, ok := l.lastNamed[address]
	return ok
}

// Forget drops what is remembered of an address that has left the list.
func (l *List) Forget(address string) {
	host, _, _ := net.SplitHostPort(address)
	delete(l.lastNamed, address)
	delete(l.rooted, host)
}

// RecordRooted notes the hosts that end in a dot. An address is compared without it, but a lookup would then try the
// search domains.
func (l *List) RecordRooted(answer []string) {
	for _, address := range answer {
		host, _, _ := net.SplitHostPort(address)
		if name, isRooted := strings.CutSuffix(strings.ToLower(host), "."); isRooted {
			l.rooted[name] = true
		}
	}
}

// HostAsListed returns host with the trailing dot that an answer gave it, if any.
func (l *List) HostAsListed(host string) string {
	if l.rooted[host] {
		return host + "."
	}
	return host
}

// Problem says what is wrong with the list of the instance at address, or "" if nothing is. address is "" if the
// instance has found none.
func (l *List) Problem(address string) string {
	switch {
	case l.Err != nil:
		return peer.Printable(l.Err.Error())
	case l.Addresses == nil:
		return "Discover has not returned yet"
	case !l.Has(address):
		return health.Advise(fmt.Sprintf("%s is missing from the discovery list %s", cmp.Or(address, "this machine"), Abbreviate(l.Addresses)),
			"Allow 30 s for DNS caches to expire. Then check that the list includes instances that are not ready: "+
				"in Kubernetes, use a headless Service (clusterIP: None) with publishNotReadyAddresses: true")
	}
	return ""
}

// Abbreviate formats addresses for a message.
func Abbreviate[T any](addresses []T) string {
	const shown = 5
	if len(addresses) > shown {
		return fmt.Sprintf("%s and %d more]", strings.TrimSuffix(fmt.Sprint(addresses[:shown]), "]"), len(addresses)-shown)
	}
	return fmt.Sprint(addresses)
}

// Normalize validates an answer, and returns its distinct addresses in canonical form, sorted.
func Normalize(answer []string) (addresses []string, err error) {
	if len(answer) == 0 {
		return nil, errors.New("the discovery list is empty: it must name every instance, this one included")
	}
	for _, address := range answer {
		hostport.Check(func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }, "an address from Discover", address)
		addresses = append(addresses, hostport.Canonical(address))
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(addresses)
	return slices.Compact(addresses), nil
}

// listLoop calls Discover until the instance stops: every two seconds or, while instances wait for it, twice a second.
func (in *Instance) listLoop() {
	var timeout raft.Timeout
	for hasAnswered, isSteady := false, false; ; {
		askedAt := in.Uptime()
		addresses, err := in.discover(&timeout)
		if err == nil {
			addresses = in.latestAnswer(addresses, askedAt)
			in.findAddress(addresses)
		}
		in.recordAnswer(addresses, err, askedAt)
		in.askForLaterAnswer()
		if hasAnswered = hasAnswered || err == nil; !hasAnswered && errors.Is(err, errs.ErrOptions) {
			in.Log.Error("this instance has failed", "err", err)
			in.cfg.OnFailure(err)
			return
		}
		for polls, due := 1, false; !due; polls++ {
			wait := in.times.ListPoll
			if isSteady { // otherwise the list might need another answer to settle
				wait = in.schedule.Until(wait)
			}
			if !in.Sleep(wait) {
				return
			}
			in.mu.Lock()
			isSteady = in.isSteadyLocked()
			due = !isSteady || in.list.MayBeBehind || polls == 4
			in.mu.Unlock()
		}
	}
}

func (in *Instance) recordAnswer(addresses []string, err error, askedAt time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.list.Record(addresses, err, askedAt, in.times.Settle) {
		in.revision++
		in.signalLocked()
	}
	if !in.list.Has(in.address) {
		in.absentAt = in.Uptime()
	}
	if err == nil {
		in.updateListingLocked()
	}
	if in.isStartingClusterLocked() && in.list.HasDropped(in.address) { // other instances may bootstrap a cluster without this one
		in.Log.Warn("the list no longer names this instance: giving up the new cluster", "address", in.address)
		in.stopFoundingLocked()
	}
	in.forgetDelistedLocked()
}

// discover calls Discover once. The call runs in a goroutine that Close does not wait for, since it is the program's
// code. If it outlasts its context, the list counts as failing until it returns.
func (in *Instance) discover(timeout *raft.Timeout) ([]string, error) {
	attempt, start := timeout.Begin(in.times.FirstLookup), in.Uptime()
	ctx, cancel := in.Clock.WithTimeout(in.Ctx, attempt.TimeLimit)
	defer cancel()
	var answer []string
	returned := make(chan error, 1)
	go func() {
		var err error
		answer, err = in.cfg.Discover(ctx)
		returned <- err
	}()
	var err error
	select {
	case err = <-returned:
	case <-ctx.Done():
		in.recordAnswer(nil, fmt.Errorf("the call of Discover has not returned for %v", attempt.TimeLimit), start)
		select {
		case err = <-returned:
		case <-in.Ctx.Done():
			return nil, in.Err()
		}
	}
	if attempt.End(in.Uptime()-start, err == nil); err != nil {
		return nil, fmt.Errorf("discovery has failed: %w", err)
	}
	in.mu.Lock()
	in.list.RecordRooted(answer)
	in.mu.Unlock()
	return Normalize(answer)
}
