package client

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// SlotDialer returns the way to the owner of a slot: any replica knows it.
func (u *Client) SlotDialer(h protocol.SlotHello) link.Dial {
	return func(ctx context.Context) (link.Stream, error) { return u.dialSlot(ctx, h) }
}

// dialSlot asks any replica for a link to a slot.
func (u *Client) dialSlot(ctx context.Context, hello protocol.SlotHello) (_ link.Stream, err error) {
	u.carriers.awaitOwner(ctx, hello.Slot)
	l := &slotLink{ways: &u.carriers, slot: hello.Slot, over: u.carriers.choose(hello.Slot)}
	if l.over != nil {
		l.Stream, err = l.over.Open(false)
	} else if l.Stream, err = u.home.dialSlots(ctx); err == nil {
		l.Stream = newOutbox(l.Stream)
	}
	if err != nil {
		return nil, err
	}
	l.of = u.home.now.Load()
	hello.Cluster, hello.Secret = &l.of.cluster, l.of.secret
	if err := l.Send(protocol.JSONFrame(protocol.FrameSlot, hello)); err != nil {
		l.Stream.Close()
		return nil, err
	}
	l.stop = context.AfterFunc(l.of.left, l.Stream.Close)
	return l, nil
}

// A slotLink is a client's link to a slot. It passes frames only from the client's cluster, and only while that is its cluster.
type slotLink struct {
	link.Stream
	of      *residence
	stop    func() bool
	checked bool

	ways   *carriers
	slot   int
	over   *carrier     // nil if it has a connection of its own
	move   *clock.Timer // closes it for a better way; guarded by the mutex of ways
	moving atomic.Bool  // that has happened
}

func (l *slotLink) Receive() ([]byte, error) {
	frame, err := l.Stream.Receive()
	if err = cmp.Or(err, l.of.left.Err()); err != nil || l.checked {
		return frame, err
	}
	l.checked = true
	if len(frame) > 0 && frame[0] == protocol.FrameCluster { // the replica has compared
		var v protocol.ClusterConfirmation
		if protocol.ReadJSON(frame, &v) == nil {
			l.ways.noteOwners(v.Owners)
		}
		return l.Receive()
	}
	// A replica of an older version compares nothing. It is of no cluster that has an id, and a slot's name begins with its cluster's.
	var w protocol.Welcome
	own := l.of.cluster
	if len(frame) == 0 || protocol.ReadJSON(frame, &w) != nil ||
		w.RejectReason == "" && (own.ID != "" || !strings.HasPrefix(w.Cluster, own.Name+", ")) {
		return nil, fmt.Errorf("%w than %s", errForeign, own)
	}
	return frame, nil
}

// table returns a name for the slot's table that no table of an earlier cluster had, even with the same name and tokens.
func (l *slotLink) table(name string) string { return fmt.Sprint(name, ", ", l.of.moves) }

func (l *slotLink) Close() {
	l.stop()
	l.ways.closed(l)
	l.Stream.Close()
}

// carried returns the multiplexed stream that a link is, or nil.
func carried(stream link.Stream) *mux.Stream {
	if l, ok := stream.(*slotLink); ok {
		stream = l.Stream
	}
	s, _ := stream.(*mux.Stream)
	return s
}
