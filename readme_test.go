//lint:file-ignore SA4006 the documents' lines stop short of looking at every error

package quorumlock_test

import (
	"context"
	"errors"
	"log"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// The functions below contain the code of docs/LOCKS.md, line by line, so it compiles.
func TestDocumentsShowWhatCompiles(t *testing.T) {
	lines := func(s string) string {
		all := strings.Split(s, "\n")
		for i := range all {
			all[i] = strings.TrimSpace(all[i])
		}
		return strings.Trim(strings.Join(all, "\n"), "\n")
	}
	locks, err := os.ReadFile("docs/LOCKS.md")
	require.NoError(t, err)
	source, err := os.ReadFile("readme_test.go")
	require.NoError(t, err)
	snippets := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(locks), -1)
	require.Len(t, snippets, 11)
	for _, s := range snippets {
		for part := range strings.SplitSeq(s[1], "\n...\n") {
			require.Contains(t, lines(string(source)), lines(part))
		}
	}
}

var _ = []any{readers, slots, several, bounds, lingering, savesWork, whoHolds, watch, puttingRight, openWithQuotas, waitForQuota}

func readers(ctx context.Context, node *quorumlock.Node) error {
	reader, err := node.Acquire(ctx, "catalog", quorumlock.Shared()) // shared with other readers

	writer, err := node.Acquire(ctx, "catalog") // alone

	err = writer.Downgrade(ctx) // becomes a reader without releasing the lock
	_ = reader
	return err
}

func lingering(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.Acquire(ctx, "shard/17", quorumlock.Linger(10*time.Second))

	if err != nil {
		return err
	}
	err = hold.Release(ctx) // at once: this process keeps the lock for up to 10 s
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
			{Rate: 5000, Burst: 10_000},                             // of this process
			{PerSession: true, Holds: 10_000, Waiters: 100},         // of each session
			{Prefix: "reports/", Rate: 50, Holds: 200, Waiters: 20}, // of these names
		},
	})
	return node, err
}

func waitForQuota(err error) {
	var over *quorumlock.QuotaError
	if errors.As(err, &over) {
		log.Println("again in", over.RetryAfter) // 0 for the limits on holds and waiters
	}
}

func slots(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.Acquire(ctx, "workers", quorumlock.Limit(16)) // one of 16
	if err != nil {
		return err
	}
	shard := hold.Slots()[0] // 0 to 15: the lowest free slot
	err = work(ctx, shard, hold.Token())
	return err
}

func several(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.AcquireAll(ctx, []string{"account/1", "account/2"})
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	from, to := hold.TokenFor("account/1"), hold.TokenFor("account/2")
	err = transfer(ctx, from, to)
	return err
}

func bounds(ctx context.Context, node *quorumlock.Node) error {
	hold, err := node.Acquire(ctx, "report/daily",
		quorumlock.MaxHold(10*time.Minute),   // the hold ends after 10 minutes at the latest
		quorumlock.MinHold(time.Minute),      // nobody else gets the lock within a minute of the grant
		quorumlock.LockDelay(30*time.Second)) // nobody gets the lock within 30 s of a loss
	_ = hold
	return err
}

func whoHolds(ctx context.Context, node *quorumlock.Node) error {
	_, err := node.TryAcquire(ctx, "report/daily")
	var held *quorumlock.HeldError
	if errors.As(err, &held) {
		for _, h := range held.Holders {
			log.Printf("%s has it since %s (session %s, token %s)", h.Owner, h.AcquiredAt, h.Session, h.Token)
		}
		log.Printf("%d requests are ahead", held.Ahead)
	}
	return err
}

func watch(ctx context.Context, node *quorumlock.Node) error {
	for e, err := range node.Watch(ctx, "jobs/") {
		if err != nil {
			return err // ctx ended, or the node closed
		}
		switch e.Kind {
		case quorumlock.EventMissed: // too slow: discard your state, a new snapshot follows
		case quorumlock.EventSnapshot: // the state of some locks, in e.Locks; EventSynced follows the last
		case quorumlock.EventGranted, quorumlock.EventReleased, quorumlock.EventLost:
			log.Println(e.Kind, e.Name, e.Owner, e.Token, e.Cause)
		}
	}
	return nil
}

func puttingRight(ctx context.Context, node *quorumlock.Node) error {
	info, err := node.Describe(ctx, "jobs/import")
	if err != nil || len(info.Holders) == 0 {
		return err
	}
	stuck := info.Holders[0] // now, since the holder after the wait may be another one
	audit := quorumlock.Audit{By: "deploy", Reason: "rolling out 1.9"}
	if err := node.Admin().RequestYield(ctx, info.Name, audit); err != nil { // seen on hold.YieldRequests()
		return err
	}
	select {
	case <-time.After(30 * time.Second):
	case <-ctx.Done():
		return ctx.Err()
	}
	err = node.Admin().ForceRelease(ctx, info.Name, stuck.Token, audit) // ErrNotHeld if it has yielded
	return err
}

func work(context.Context, int, fencing.Token) error { return nil }

func transfer(context.Context, fencing.Token, fencing.Token) error { return nil }
