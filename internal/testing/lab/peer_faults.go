package lab

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// PeerFaults drops, delays and duplicates the messages between replicas. It implements peer.FaultInjector, and all
// replicas of a test share one. It is safe for concurrent use.
type PeerFaults struct {
	mu           sync.Mutex
	rng          *rand.Rand
	cut          map[direction]bool
	isolated     map[uint64]bool
	paused       map[uint64][]func() // by paused replica, the sends deferred until Resume
	drop         float64
	dup          float64
	maxDelay     time.Duration
	announceTime time.Duration
}

// A direction is an ordered pair of replicas.
type direction struct{ from, to uint64 }

// ErrCut is returned for a connection or stream that an injected fault blocks.
var ErrCut = errors.New("peer: link is cut by a test")

// NewPeerFaults returns an injector with no faults enabled. The seed determines the random numbers, but not the order
// in which goroutines draw them.
func NewPeerFaults(seed uint64) *PeerFaults {
	return &PeerFaults{
		rng:      rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15)),
		cut:      make(map[direction]bool),
		isolated: make(map[uint64]bool),
		paused:   make(map[uint64][]func()),
	}
}

// SetAnnounceTime caps peer.AnnounceTime, the wait for handshakes from all running peers, for replicas opened from now on. It
// also caps the delay before redialing a replica that rejected a connection.
func (f *PeerFaults) SetAnnounceTime(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.announceTime = d
}

// Shorten implements peer.FaultInjector.
func (f *PeerFaults) Shorten(wait time.Duration) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return min(wait, cmp.Or(f.announceTime, wait))
}

// Cut drops all messages between a and b, in both directions.
func (f *PeerFaults) Cut(a, b uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut[direction{a, b}], f.cut[direction{b, a}] = true, true
}

// CutOneWay drops the messages from one replica to another. The opposite direction still works.
func (f *PeerFaults) CutOneWay(from, to uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut[direction{from, to}] = true
}

// Isolate drops all messages to and from replica.
func (f *PeerFaults) Isolate(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isolated[replica] = true
}

// maxDeferred bounds the number of messages buffered for a paused replica. Further messages are dropped.
const maxDeferred = 4096

// Pause holds back all messages to and from replica, as if its process were suspended, and fails new connections with
// it. The caller must eventually call Resume.
func (f *PeerFaults) Pause(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := f.paused[replica]; !ok {
		f.paused[replica] = nil
	}
}

// Resume undoes Pause. The messages that were held back are sent now, subject to the current faults.
func (f *PeerFaults) Resume(replica uint64) {
	f.mu.Lock()
	held := f.paused[replica]
	delete(f.paused, replica)
	f.mu.Unlock()
	for _, send := range held {
		send()
	}
}

// deferIfPaused reports whether from or to is paused. If so, and the buffer has room, it saves the function that
// makeSend returns for Resume to call.
func (f *PeerFaults) deferIfPaused(from, to uint64, makeSend func() (send func())) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, replica := range []uint64{from, to} {
		if held, ok := f.paused[replica]; ok {
			if len(held) < maxDeferred {
				f.paused[replica] = append(held, makeSend())
			}
			return true
		}
	}
	return false
}

// Send implements peer.FaultInjector.
func (f *PeerFaults) Send(from, to uint64, payload []byte, write func([]byte) error) error {
	if f.deferIfPaused(from, to, func() func() {
		payloadCopy := slices.Clone(payload)
		return func() { _ = f.Send(from, to, payloadCopy, write) }
	}) {
		return nil
	}
	for _, delay := range f.deliveryDelays(from, to) {
		if delay == 0 {
			if err := write(payload); err != nil {
				return err
			}
			continue
		}
		payloadCopy := slices.Clone(payload)
		time.AfterFunc(delay, func() { _ = write(payloadCopy) })
	}
	return nil
}

// SendStream implements peer.FaultInjector.
func (f *PeerFaults) SendStream(from, to uint64) error {
	f.mu.Lock()
	paused := f.isPaused(from) || f.isPaused(to)
	f.mu.Unlock()
	if paused || len(f.deliveryDelays(from, to)) == 0 {
		return ErrCut
	}
	return nil
}

// isPaused reports whether replica is paused. The caller must hold f.mu.
func (f *PeerFaults) isPaused(replica uint64) bool {
	_, ok := f.paused[replica]
	return ok
}

// Chaos drops and duplicates messages with the given probabilities, and delays each by up to maxDelay, which reorders
// them.
func (f *PeerFaults) Chaos(drop, dup float64, maxDelay time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.drop, f.dup, f.maxDelay = drop, dup, maxDelay
}

// Heal undoes all cuts, isolations and Chaos. Messages that are already delayed still arrive late.
func (f *PeerFaults) Heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.cut)
	clear(f.isolated)
	f.drop, f.dup, f.maxDelay = 0, 0, 0
}

// Reconnect undoes all cuts and isolations.
func (f *PeerFaults) Reconnect() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.cut)
	clear(f.isolated)
}

// deliveryDelays applies the faults to one message, and returns the delay of each copy to deliver. An empty result
// means that the message is dropped.
func (f *PeerFaults) deliveryDelays(from, to uint64) []time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isCut(from, to) || f.rng.Float64() < f.drop {
		return nil
	}
	delays := []time.Duration{f.randomDelay()}
	if f.rng.Float64() < f.dup {
		delays = append(delays, f.randomDelay())
	}
	return delays
}

// Dial implements peer.FaultInjector. A connection needs both directions.
func (f *PeerFaults) Dial(from, to uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isCut(from, to) || f.isCut(to, from) || f.isPaused(from) || f.isPaused(to) {
		return ErrCut
	}
	return nil
}

// isCut reports whether a cut or an isolation blocks this direction. The caller must hold f.mu.
func (f *PeerFaults) isCut(from, to uint64) bool {
	return f.cut[direction{from, to}] || f.isolated[from] || f.isolated[to]
}

// randomDelay returns a random delay below f.maxDelay. The caller must hold f.mu.
func (f *PeerFaults) randomDelay() time.Duration {
	if f.maxDelay <= 0 {
		return 0
	}
	return time.Duration(f.rng.Int64N(int64(f.maxDelay)))
}
