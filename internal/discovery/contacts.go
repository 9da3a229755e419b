package discovery

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// contacts has the streams to the other instances, and chooses which instances to call. It only reads the state. The
// Instance writes and reads the messages.
type contacts struct {
	*sharedState
	transport atomic.Pointer[peer.Transport] // nil until the instance has an address
	exchange  exchangeFunc

	// Instance.mu guards the fields below.
	byAddress   map[string]*contact // includes every address in state.Peers
	turn        int                 // position in the list of the next address to try in a search
	searchAfter time.Duration       // the uptime at which that address is due
}

// An exchangeFunc is Instance.exchange.
type exchangeFunc func(ctx context.Context, address string, s *peer.Stream, request exchange.Message) (exchange.Message, *peer.Stream, error)

// A contact has the stream to one address. Instance.mu guards it, and its times are uptimes.
type contact struct {
	clock reading // from the latest response

	stream   *peer.Stream  // stays open between exchanges; nil if there is none, or while an exchange uses it
	busy     bool          // an exchange is using that stream, or opening it
	released chan struct{} // closed when that exchange ends
	calledAt time.Duration
}

// takeStream reserves the contact's stream, which may be nil, for one exchange. The contact must not be busy.
func (c *contact) takeStream(now time.Duration) *peer.Stream {
	s := c.stream
	c.stream = nil
	c.busy = true
	c.released = make(chan struct{})
	c.calledAt = now
	return s
}

// releaseStream ends the reservation of takeStream. s is nil if the exchange has failed.
func (cs *contacts) releaseStream(c *contact, s *peer.Stream) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c.stream = s
	c.busy = false
	close(c.released)
}

// atLocked returns the contact for address, and adds it if it is new.
func (cs *contacts) atLocked(address string) *contact {
	c := cs.byAddress[address]
	if c == nil {
		c = new(contact)
		cs.byAddress[address] = c
	}
	return c
}

// forgetIdleLocked closes idle streams, and drops the contacts that have been idle for as long. It returns their addresses.
func (cs *contacts) forgetIdleLocked() (forgotten []string) {
	idleSince := cs.Uptime() - cs.state.Times.Patience
	for address, c := range cs.byAddress {
		if c.busy || c.calledAt > idleSince {
			continue
		}
		if c.stream != nil {
			c.stream.Close()
			c.stream = nil
		}
		if cs.state.PeerOrZero(address).HeardAt <= idleSince {
			delete(cs.byAddress, address)
			forgotten = append(forgotten, address)
		}
	}
	return forgotten
}

// dial opens a stream to the instance at address.
func (cs *contacts) dial(ctx context.Context, address string) (*peer.Stream, error) {
	t := cs.transport.Load()
	if t == nil {
		return nil, errs.ErrNoQuorum
	}
	return t.DialInstance(ctx, address)
}

// startExchangeLocked exchanges reports with address in the background, unless an exchange is in progress.
func (cs *contacts) startExchangeLocked(address string) {
	if address == "" || address == cs.state.Address() {
		return
	}
	c := cs.atLocked(address)
	if c.busy {
		return
	}
	stream := c.takeStream(cs.Uptime())
	cs.Go(func() {
		_, stream, _ = cs.exchange(cs.Ctx, address, stream, exchange.Message{}) // it records the error
		cs.releaseStream(c, stream)
	})
}

// takeOpenStream reserves the open stream to address, and waits briefly if an exchange is using it. It returns nil if it
// gets no stream.
func (cs *contacts) takeOpenStream(ctx context.Context, address string) (*contact, *peer.Stream) {
	deadline := cs.Uptime() + cs.state.Times.Response
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byAddress[address]
	for c != nil && c.busy {
		released := c.released
		cs.mu.Unlock()
		isRunning := cs.Sleep(deadline-cs.Uptime(), released, ctx.Done())
		cs.mu.Lock()
		if !isRunning || ctx.Err() != nil || cs.Uptime() >= deadline {
			break
		}
	}
	if c == nil || c.stream == nil {
		return nil, nil
	}
	return c, c.takeStream(cs.Uptime())
}

// call sends one request, and returns the response. A refusal is an error.
//
// The steps of a handover prefer the open stream, because the sidecar of a terminating pod may allow no new connection.
// Other requests dial. An invitation must fail behind such a sidecar, since the new replica could not reach its leader.
func (cs *contacts) call(ctx context.Context, address string, request exchange.Message) (exchange.Message, error) {
	var owner *contact
	var s *peer.Stream
	if isHandover := request.Promote != 0 || request.Retire != 0; isHandover {
		owner, s = cs.takeOpenStream(ctx, address)
	}
	response, s, err := cs.exchange(ctx, address, s, request)
	if owner != nil {
		cs.releaseStream(owner, s)
	} else if s != nil {
		s.Close()
	}
	if err != nil {
		return response, err
	}
	if response.Refusal != "" {
		return response, errors.New(printable.Escape(response.Refusal))
	}
	return response, nil
}

// rowsAt asks the instance at address for its knownRows, or returns nil. It needs no timeout, since a stream closes when
// its other end falls silent.
func (cs *contacts) rowsAt(ctx context.Context, address string) []exchange.Row {
	s, err := cs.dial(ctx, address)
	if err != nil {
		return nil
	}
	defer s.Close()
	defer context.AfterFunc(ctx, s.Close)()
	_ = exchange.Send(s, exchange.Message{Table: true}) // after a failure here or below, there are no rows
	response, _ := exchange.Receive[exchange.Message](s, exchange.MaxMessageBytes)
	return response.Rows
}

// closeTransport closes the listener and all streams.
func (cs *contacts) closeTransport() {
	if t := cs.transport.Load(); t != nil {
		_ = t.Close() // it never fails
	}
}
