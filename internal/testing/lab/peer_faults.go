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
	mu       sync.Mutex
	rng      *rand.Rand
	cut      map[direction]bool
	isolated map[uint64]bool
	paused   map[uint64][]func() // what is to be sent when a replica goes on
	drop     float64
	dup      float64
	maxDelay time.Duration
	meetTime time.Duration
}

// A direction is an ordered pair of replicas.
type direction struct{ from, to uint64 }

// ErrCut is the error of a connection or stream that a fault has hit.
var ErrCut = errors.New("peer: link is cut by a test")

// NewPeerFaults returns a network without faults. The seed fixes the dice, not
// their order between goroutines.
func NewPeerFaults(seed uint64) *PeerFaults {
	return &PeerFaults{
		rng:      rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15)),
		cut:      make(map[direction]bool),
		isolated: make(map[uint64]bool),
		paused:   make(map[uint64][]func()),
	}
}

// SetMeetTime caps peer.MeetTime for replicas that are opened from now on. It also caps the pause
// before a replica that has refused a connection is dialed again.
func (f *PeerFaults) SetMeetTime(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.meetTime = d
}

// Shorten implements peer.FaultInjector.
func (f *PeerFaults) Shorten(wait time.Duration) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return min(wait, cmp.Or(f.meetTime, wait))
}

// Cut loses everything between a and b, in both directions.
func (f *PeerFaults) Cut(a, b uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut[direction{a, b}], f.cut[direction{b, a}] = true, true
}

// CutOneWay loses what from sends to to; the other direction works.
func (f *PeerFaults) CutOneWay(from, to uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut[direction{from, to}] = true
}

// Isolate loses everything that replica sends or is sent.
func (f *PeerFaults) Isolate(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isolated[replica] = true
}

// maxHeld bounds what is kept for a paused replica; more is lost.
const maxHeld = 4096

// Pause holds back whatever replica sends and is sent, as if its process were
// stopped, and lets no connection be made with it. Resume must follow.
func (f *PeerFaults) Pause(replica uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := f.paused[replica]; !ok {
		f.paused[replica] = nil
	}
}

// Resume ends Pause. What was held back is sent now, if the network lets it pass.
func (f *PeerFaults) Resume(replica uint64) {
	f.mu.Lock()
	held := f.paused[replica]
	delete(f.paused, replica)
	f.mu.Unlock()
	for _, send := range held {
		send()
	}
}

// hold keeps a message if one of the two is paused.
func (f *PeerFaults) hold(from, to uint64, message func() (send func())) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, replica := range []uint64{from, to} {
		if held, ok := f.paused[replica]; ok {
			if len(held) < maxHeld {
				f.paused[replica] = append(held, message())
			}
			return true
		}
	}
	return false
}

// Send implements peer.FaultInjector.
func (f *PeerFaults) Send(from, to uint64, payload []byte, write func([]byte) error) error {
	if f.hold(from, to, func() func() {
		late := slices.Clone(payload)
		return func() { _ = f.Send(from, to, late, write) }
	}) {
		return nil
	}
	for _, delay := range f.judge(from, to) {
		if delay == 0 {
			if err := write(payload); err != nil {
				return err
			}
			continue
		}
		late := slices.Clone(payload)
		time.AfterFunc(delay, func() { _ = write(late) })
	}
	return nil
}

// SendStream implements peer.FaultInjector.
func (f *PeerFaults) SendStream(from, to uint64) error {
	f.mu.Lock()
	paused := f.idle(from) || f.idle(to)
	f.mu.Unlock()
	if paused || len(f.judge(from, to)) == 0 {
		return ErrCut
	}
	return nil
}

// idle wants f.mu held.
func (f *PeerFaults) idle(replica uint64) bool {
	_, ok := f.paused[replica]
	return ok
}

// Chaos drops and duplicates messages with the given probabilities and delays
// each by up to maxDelay, which puts them out of order.
func (f *PeerFaults) Chaos(drop, dup float64, maxDelay time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.drop, f.dup, f.maxDelay = drop, dup, maxDelay
}

// Heal ends every cut, isolation and chaos. What is delayed still arrives late.
func (f *PeerFaults) Heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.cut)
	clear(f.isolated)
	f.drop, f.dup, f.maxDelay = 0, 0, 0
}

// Join ends every cut and isolation.
func (f *PeerFaults) Join() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.cut)
	clear(f.isolated)
}

// judge decides one message: how late each of its copies is delivered. No copy
// means that it is lost.
func (f *PeerFaults) judge(from, to uint64) []time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.severed(from, to) || f.rng.Float64() < f.drop {
		return nil
	}
	delays := []time.Duration{f.delay()}
	if f.rng.Float64() < f.dup {
		delays = append(delays, f.delay())
	}
	return delays
}

// Dial implements peer.FaultInjector. A connection needs both directions.
func (f *PeerFaults) Dial(from, to uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.severed(from, to) || f.severed(to, from) || f.idle(from) || f.idle(to) {
		return ErrCut
	}
	return nil
}

// severed wants f.mu held.
func (f *PeerFaults) severed(from, to uint64) bool {
	return f.cut[direction{from, to}] || f.isolated[from] || f.isolated[to]
}

// delay wants f.mu held.
func (f *PeerFaults) delay() time.Duration {
	if f.maxDelay <= 0 {
		return 0
	}
	return time.Duration(f.rng.Int64N(int64(f.maxDelay)))
}
