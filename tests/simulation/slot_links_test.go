package simulation

import (
	"io"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

const (
	idleHolder feature = "idle holder" // the first client only keeps fast locks in several slots
	earlyBreak feature = "early break" // a connection breaks within the first frames of a link to a slot, and so may the next
)

// addSlotLinks has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addSlotLinks(d dice) {
	if !p.has(clients) || !p.has(fastTier) {
		return
	}
	if d.chance(.5) && !p.has(quotas) {
		p.Features = append(p.Features, idleHolder)
	}
	if d.chance(.6) {
		p.Features = append(p.Features, earlyBreak)
		for range 1 + d.IntN(4) {
			p.Events = append(p.Events, Event{Kind: earlyBreak, At: p.WarmUp + d.upTo(p.Span-p.WarmUp), Seed: d.Uint64()})
		}
	}
}

// holdIdly keeps locks until the span ends, and takes a lost one again.
func (w *world) holdIdly(l *life) {
	for _, name := range ownNames(l.dice, l, 4) {
		k := w.newWorker(l, l.dice.fork())
		w.busy.Go(func() {
			for pause(l.ctx, k.dice.upTo(w.Election)) && !w.over() {
				l.process.clock.Awake()
				k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: w.TTL, Idle: true}, w.Span-w.now())
			}
		})
	}
}

// breakEarly asks for a new name, mostly in a slot that the client has no link to. If the request is applied twice, a try is
// refused without a holder, or the look shows a leak.
func (w *world) breakEarly(d dice, p *process) {
	l := read(w, &p.life)
	if l == nil {
		return
	}
	f, names := w.begin(breakLink, p.name, ""), ownNames(d, l, 1)
	frames := []int{1 + d.IntN(4), 1 + d.IntN(6)}[:1+d.IntN(2)]
	l.client.breaker.arm(frames)
	w.newWorker(l, d).lock(names, Terms{Mode: quorumlock.ModeExclusive, Wait: pick(d, 0, w.TTL)}, d.upTo(w.Election))
	if l.client.breaker.arm(nil) < len(frames) {
		w.note(func() { f.Note = string(earlyBreak) })
	}
	w.finish(f, w.Election)
	pause(w.ctx, w.Election)
	w.look(l, names[0])
}

// A breaker counts the frames of all connections of a client, in both directions.
type breaker struct {
	mu     sync.Mutex
	frames []int // until each break, from the one before it
}

// arm replaces the planned breaks, and returns how many had not happened.
func (b *breaker) arm(frames []int) (left int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	left, b.frames = len(b.frames), frames
	return left
}

// trips counts a frame, and reports whether its connection is to break.
func (b *breaker) trips() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.frames) == 0 {
		return false
	}
	if b.frames[0]--; b.frames[0] > 0 {
		return false
	}
	b.frames = b.frames[1:]
	return true
}

// A breakingStream delivers its last frame only to a replica, so the client knows less than the cluster.
type breakingStream struct {
	link.Stream
	breaker *breaker
}

func (s breakingStream) Send(frame []byte) error {
	if s.breaker.trips() {
		defer s.Close()
	}
	return s.Stream.Send(frame)
}

func (s breakingStream) Receive() ([]byte, error) {
	frame, err := s.Stream.Receive()
	if err == nil && s.breaker.trips() {
		s.Close()
		return nil, io.ErrUnexpectedEOF
	}
	return frame, err
}
