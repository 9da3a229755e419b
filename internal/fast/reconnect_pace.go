package fast

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const (
	// reconnectTime is the time that one link to a slot gets for its handshake, at the client, a relay and the owner together.
	reconnectTime = 500 * time.Microsecond
	// unpacedLinks is how many links may reconnect at once.
	unpacedLinks = 200
)

// A reconnectPace spaces out the steps that make clients reconnect to slots. Each link must be back within the rest of its short
// lease. If a thousand clients replaced all their links at once, most handshakes would come too late.
type reconnectPace struct {
	env      *proc.Env
	hurried  context.Context // ends when a shutdown has no more time to wait
	endWaits context.CancelFunc

	mu       sync.Mutex    // a leaf lock
	doneAt   time.Duration // the uptime by which the links of all steps so far have had their time
	lastTurn time.Duration // the uptime at which the last wait ends or has ended; 0 if no step has waited
}

func newReconnectPace(env *proc.Env) *reconnectPace {
	p := &reconnectPace{env: env}
	p.hurried, p.endWaits = context.WithCancel(context.Background())
	return p
}

// await waits for the turn of a step that breaks the given number of links.
func (p *reconnectPace) await(ctx context.Context, links int) {
	p.mu.Lock()
	now := p.env.Uptime()
	wait := p.doneAt - now - unpacedLinks*reconnectTime
	p.doneAt = max(p.doneAt, now) + time.Duration(links)*reconnectTime
	waits := wait > 0 && links > 0 && p.hurried.Err() == nil
	if waits {
		p.lastTurn = now + wait
	}
	p.mu.Unlock()
	if waits {
		p.env.Sleep(wait, ctx.Done(), p.hurried.Done())
	}
}

// hurry ends all waits, now and later.
func (p *reconnectPace) hurry() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastTurn = min(p.lastTurn, p.env.Uptime())
	p.endWaits()
}

// PacedUntil returns the last uptime so far at which a step of a shutdown was waiting for its turn, or 0.
func (rt *ReplicaTier) PacedUntil() time.Duration {
	p := rt.pace
	p.mu.Lock()
	defer p.mu.Unlock()
	return min(p.lastTurn, p.env.Uptime())
}

// Hurry ends the waits between the steps of a shutdown.
func (rt *ReplicaTier) Hurry() { rt.pace.hurry() }

// AwaitReconnectTurn waits until the replica may break the given number of links to slots.
func (rt *ReplicaTier) AwaitReconnectTurn(ctx context.Context, links int) { rt.pace.await(ctx, links) }

// awaitHandoverTurn waits until the slot's clients may be made to reconnect. Only those with a lock do so at once.
func (o *ownedSlot) awaitHandoverTurn(ctx context.Context) {
	o.tier.pace.await(ctx, min(o.server.Links(), o.locksInUse()))
}
