package client

import (
	"context"
	"iter"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// An instance runs a list or a watch directly on its hosted replica while its link leads there. Encoding would take most
// of the time. docs/design/clients.md says why the results are those of a query.

// HostedState returns the strict tier of the replica in this process, or nil unless that replica has the given ID and serves
// the client's cluster. mayServe is HostedReplica.MayServe for that replica alone.
type HostedState func(replica uint64) (state protocol.Reader, mayServe func() bool)

// Reader returns the client's reader of the strict tier.
func (c *InstanceClient) Reader(hosted HostedState) protocol.Reader {
	return instanceReader{c.Conn, hosted}
}

type instanceReader struct {
	*Conn
	hosted HostedState
}

func (r instanceReader) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return r.listAfter(ctx, prefix, after, r.hosted)
}

func (r instanceReader) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	r.watch(ctx, prefix, yield, r.hosted)
}

// A hostedRead takes the place of one streaming query.
type hostedRead struct {
	state    protocol.Reader
	mayServe func() bool
	ctx      context.Context // ends with the link
	end      context.CancelFunc
}

// startHostedRead returns nil unless the link leads to the hosted replica. hosted may be nil.
func (c *Conn) startHostedRead(ctx context.Context, hosted HostedState) *hostedRead {
	// The replica would not confirm a read that allows stale results, so a watch that resumes could go back in time.
	if hosted == nil || protocol.StaleAllowed(ctx) {
		return nil
	}
	pq := c.registerQuery(0 /* window */) // it is never sent, and only learns of the end of the link
	if pq == nil {
		return nil
	}
	state, mayServe := hosted(c.linkedReplica())
	if state == nil {
		pq.unregister()
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		pq.receive(ctx)
		pq.unregister()
		cancel()
	}()
	return &hostedRead{state: state, mayServe: mayServe, ctx: ctx, end: cancel}
}

// readHosted is readResponses for the results of r. It returns nil if they are interrupted, and the caller then retries.
func readHosted[T any](r *hostedRead, results iter.Seq2[T, error], handle func(T) bool) error {
	defer r.end()
	for v, err := range results {
		if err != nil || !r.mayServe() {
			return nil
		}
		if !handle(v) {
			return errStopped
		}
	}
	if !r.mayServe() { // the end of a list is a result too
		return nil
	}
	return errStopped
}
