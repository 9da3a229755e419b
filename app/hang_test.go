package app_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

func TestServeNamesWhatHangs(t *testing.T) {
	for name, c := range map[string]struct {
		job    func(ctx context.Context, n *quorumlock.Node, hang func()) error
		says   string
		drains bool
	}{
		"key": {says: `The work under "tenant/acme" has not`, job: func(ctx context.Context, n *quorumlock.Node, hang func()) error {
			keys := func(context.Context) ([]string, error) { return []string{"acme", "other"}, nil }
			return election.Spread(ctx, n, "tenant/", keys, func(ctx context.Context, key string, _ *election.Term) error {
				if key == "acme" {
					hang()
				}
				<-ctx.Done()
				return nil
			})
		}},
		"run": {says: `The work under "report#`, drains: true, job: func(ctx context.Context, n *quorumlock.Node, hang func()) error {
			return election.Cron(ctx, n, "report", election.Every(time.Second), func(context.Context, time.Time, fencing.Token) error {
				hang()
				return nil
			})
		}},
		"no lock": {says: "canceled. A function must return", job: func(_ context.Context, _ *quorumlock.Node, hang func()) error {
			hang()
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openInBubble(t, quorumlock.Dev())
				ctx, sigterm := context.WithCancel(t.Context())
				defer sigterm()
				over := make(chan struct{})
				var jobs sync.WaitGroup
				jobs.Add(1)
				defer jobs.Wait()
				defer close(over)
				err := app.Serve(ctx, n, nil /* server */, func(ctx context.Context) error {
					defer jobs.Done()
					return c.job(ctx, n, func() { sigterm(); <-over })
				})
				require.ErrorContains(t, err, c.says)
				require.Equal(t, c.drains, strings.Contains(err.Error(), "Drain"), err)
				require.NotContains(t, err.Error(), "#spread")
			})
		})
	}
}
