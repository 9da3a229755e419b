package guidetest

import (
	"context"
	"log"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// The functions below contain the code of docs/LOCKS.md. They are compiled, but not run.
var _ = []any{takeLock, readers, slots, several, lingering, savesWork, watch, openWithQuotas}

func takeLock(ctx context.Context, node *quorumlock.Node, pay func(context.Context, fencing.Token) error) error {
	err := node.Do(ctx, "invoice/4711", func(ctx context.Context, token fencing.Token) error {
		return pay(ctx, token) // ctx is canceled if the lock is lost
	})
	return err
}

func readers(ctx context.Context, node *quorumlock.Node) error {
	reader, err := node.Acquire(ctx, "catalog", quorumlock.Shared()) // shared with other readers
	_ = reader
	return err
}

func lingering(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.Acquire(ctx, "shard/17", quorumlock.Linger(10*time.Second))

	if err != nil {
		return err
	}
	err = hold.Release(ctx) // returns at once, and this process keeps the lock for up to 10 s
	return err
}

func savesWork(ctx context.Context, node *quorumlock.Node, id string, render func(context.Context, string) error) error {
	err := node.Do(ctx, "fast/thumbnail/"+id, func(ctx context.Context, _ fencing.Token) error {
		return render(ctx, id)
	})
	return err
}

func openWithQuotas() (*quorumlock.Node, error) {
	node, err := quorumlock.Open(quorumlock.Options{
		// ...
		Quotas: []quorumlock.Quota{
			{Rate: 5000, Burst: 10_000},                             // for the whole process
			{PerSession: true, Holds: 10_000, Waiters: 100},         // for each session
			{Prefix: "reports/", Rate: 50, Holds: 200, Waiters: 20}, // for names with this prefix
		},
	})
	return node, err
}

func slots(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.Acquire(ctx, "workers", quorumlock.Limit(16)) // up to 16 holders at a time
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx) // canceled if the lock is lost
	defer cancel()
	shard := hold.Slots()[0] // 0 to 15: the lowest free slot
	err = work(held, shard, hold.Token())
	return err
}

func several(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.AcquireAll(ctx, []string{"account/1", "account/2"})
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx) // canceled if the lock is lost
	defer cancel()
	from, to := hold.TokenFor("account/1"), hold.TokenFor("account/2")
	err = transfer(held, from, to)
	return err
}

func watch(ctx context.Context, node *quorumlock.Node) error {
	for e, err := range node.Watch(ctx, "jobs/") {
		if err != nil {
			return err // ctx was canceled, or the node was closed
		}
		switch e.Kind {
		case quorumlock.EventMissed: // discard your state: a new snapshot follows
		case quorumlock.EventSnapshot: // e.Locks is one part of the snapshot; EventSynced follows the last part
		case quorumlock.EventGranted, quorumlock.EventReleased, quorumlock.EventLost:
			log.Println(e.Kind, e.Name, e.Owner, e.Token, e.Cause)
		}
	}
	return nil
}

func work(context.Context, int, fencing.Token) error { return nil }

func transfer(context.Context, fencing.Token, fencing.Token) error { return nil }
