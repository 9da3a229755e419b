package client

import (
	"context"
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A HostedReplica is the replica in an instance's process. The instance reaches the slots as that replica does: its own by a
// function call, and the others without a relay.
type HostedReplica struct {
	DialMain link.Dial
	IsVoter  func() bool // and in contact with a quorum
	DialSlot func(protocol.SlotHello) link.Dial
	Lifetime context.Context // ends when the replica stops serving clients
	MayServe func() bool     // false after a pause in which another cluster may have replaced it
}

func (c *Client) hostedReplica(b *clusterBinding) *HostedReplica {
	if c.hosted == nil {
		return nil
	}
	return c.hosted(b.cluster)
}

// dialHosted opens a link through a hosted replica that belongs to the binding's cluster.
func (d *slotDialer) dialHosted(ctx context.Context, hosted *HostedReplica, binding *clusterBinding) (link.Stream, error) {
	s, err := hosted.DialSlot(protocol.SlotHello{Slot: d.hello.Slot, Instance: true})(ctx)
	if err != nil {
		return nil, err
	}
	stopBinding, stopLifetime := context.AfterFunc(binding.ctx, s.Close), context.AfterFunc(hosted.Lifetime, s.Close)
	return &slotLink{Stream: s, dialer: d, clusterBinding: binding, hosted: hosted, checked: true, stop: func() bool {
		stopLifetime()
		return stopBinding()
	}}, nil
}

// hostedMove returns the move of the main link to the hosted replica, if that is due. An instance connects before it hosts
// one, so all would stay at the founder. It moves once for each replica, since it leaves only a faulty one.
func (c *Client) hostedMove(l *mainLink) *move {
	hosted := c.hostedReplica(c.cluster.binding.Load())
	if hosted == nil || c.triedHosted.Load() == hosted.Lifetime || !hosted.IsVoter() {
		return nil
	}
	if c.triedHosted.Store(hosted.Lifetime); link.IsPipe(outboxOf(l.stream).Stream) {
		return nil
	}
	return &move{message: "moving to this instance's own replica", level: slog.LevelInfo, dial: hosted.DialMain}
}
