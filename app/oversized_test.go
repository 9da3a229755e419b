package app_test

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

var oversized = strings.Repeat("x", 20_000)

func assertShortError(t *testing.T, what string, err error) {
	t.Helper()
	if assert.Error(t, err, what) {
		assert.Less(t, len(err.Error()), len(oversized)/4, "%s: %s", what, strings.ReplaceAll(err.Error(), oversized, "OVERSIZED"))
	}
}

func firstError[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		return err
	}
	return nil
}

func TestOversizedOptionIsCut(t *testing.T) {
	address := oversized + ":7000"
	for what, o := range map[string]quorumlock.Options{
		"Host":     {Host: oversized},
		"Zone":     {Zone: oversized},
		"Owner":    {Owner: oversized},
		"Cluster":  {Cluster: oversized},
		"Quotas":   {Quotas: []quorumlock.Quota{{Prefix: oversized}, {Prefix: oversized}}},
		"Listen":   {Listen: oversized},
		"Address":  {Address: address, Peers: []string{"a:1"}},
		"Peers":    {Address: "a:1", Peers: []string{address, address}},
		"Members":  {ReplicaID: 1, Address: "a:1", Members: map[uint64]string{1: address, 2: address}},
		"Contacts": {Address: address, Contacts: map[uint64]string{1: address}},
	} {
		_, err := quorumlock.Open(o)
		require.ErrorContains(t, err, what)
		assertShortError(t, what, err)
	}
	for _, name := range []string{"ADDRESS", "DISCOVER", "MEMBERS", "JOIN", "DEV"} {
		assertShortError(t, name, errorOf(fromEnv(vars{name: oversized})))
	}
}

func TestOversizedArgumentIsCut(t *testing.T) {
	for _, config := range []locktest.Config{{Replicas: 1}, {Instances: 1}} {
		synctest.Test(t, func(t *testing.T) {
			c := locktest.New(t, config)
			client, err := c.Client(t.Context(), quorumlock.Options{})
			require.NoError(t, err)
			for kind, node := range map[string]*quorumlock.Node{"node": c.Node(1), "client": client.Node} {
				for call, err := range callWithOversizedText(t.Context(), node) {
					assertShortError(t, fmt.Sprintf("%s of a %s", call, kind), err)
				}
			}
		})
	}
}

// callWithOversizedText returns the errors of the calls that take a text.
func callWithOversizedText(ctx context.Context, n *quorumlock.Node) map[string]error {
	admin, audit := n.Admin(), quorumlock.Audit{By: "test", Reason: "test"}
	job := func(context.Context, time.Time, fencing.Token) error { return nil }
	lead := func(context.Context, *election.Term) error { return nil }
	return map[string]error{
		"Acquire":         errorOf(n.Acquire(ctx, oversized)),
		"fast Acquire":    errorOf(n.Acquire(ctx, quorumlock.FastPrefix+oversized)),
		"AcquireAll":      errorOf(n.AcquireAll(ctx, []string{oversized, quorumlock.FastPrefix + oversized})),
		"Value":           errorOf(n.Acquire(ctx, "a", quorumlock.Value(oversized))),
		"Owner":           errorOf(n.OpenSession(ctx, quorumlock.Owner(oversized))),
		"Describe":        errorOf(n.Describe(ctx, oversized)),
		"ClaimTick":       errorOf(n.ClaimTick(ctx, oversized, 1)),
		"ClaimTime":       errorOf(n.ClaimTime(ctx, oversized, time.Now())),
		"early ClaimTime": errorOf(n.ClaimTime(ctx, oversized, time.Now().Add(time.Hour))),
		"ForgetJob":       admin.ForgetJob(ctx, oversized),
		"ForceRelease":    admin.ForceRelease(ctx, oversized, 1, audit),
		"RequestYield":    admin.RequestYield(ctx, oversized, audit),
		"Audit":           admin.RequestYield(ctx, "a", quorumlock.Audit{By: oversized, Reason: oversized}),
		"Resize":          admin.Resize(ctx, oversized, 2),
		"AddReplica":      admin.AddReplica(ctx, 9, oversized),
		"Cron":            election.Cron(ctx, n, oversized, election.Every(time.Hour), job),
		"Run":             election.Run(ctx, n, oversized, lead),
		"Campaign":        errorOf(election.Campaign(ctx, n, oversized)),
		"LeaderOf":        errorOf(election.LeaderOf(ctx, n, oversized)),
		"Candidates":      errorOf(election.Candidates(ctx, n, oversized)),
		"Observe":         firstError(election.Observe(ctx, n, oversized)),
	}
}
