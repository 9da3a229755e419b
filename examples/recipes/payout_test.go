package recipes

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// This file contains the payout of docs/ELECTIONS.md. internal/testing/guidetest compares the two.

func payouts(ctx context.Context, node *quorumlock.Node, db *sql.DB, schedule election.Schedule, zone *time.Location, pay func(ctx context.Context, key string) error) error {
	payout := func(ctx context.Context, planned time.Time, _ fencing.Token) error {
		month := planned.In(zone).Format("2006-01") // in the time zone of the schedule
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()

		// CREATE TABLE payouts (month TEXT PRIMARY KEY)
		result, err := tx.ExecContext(ctx, "INSERT INTO payouts (month) VALUES ($1) ON CONFLICT DO NOTHING", month)
		if err != nil {
			return err
		}
		if inserted, err := result.RowsAffected(); err != nil || inserted == 0 {
			return err // nil if the month is already paid
		}
		if err := pay(ctx, fencing.IdempotencyKey("payout", month)); err != nil {
			return err
		}
		return tx.Commit()
	}
	err := election.Cron(ctx, node, "payout", schedule, payout,
		election.AtLeastOnce(),
		election.StartingDeadline(12*time.Hour), // the provider remembers a key for 24 hours
		election.MaxAttempts(100))
	return err
}

type monthly struct{}

func (monthly) Next(t time.Time) time.Time {
	year, month, _ := t.UTC().Date()
	return time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC)
}

// All pods are replaced an hour after the payout, and again on the 20th. The provider forgets a key after a day.
func TestPayoutIsPaidOnce(t *testing.T) {
	for name, lostResponses := range map[string]int{"a success": 0, "a retry": 1, "the row is never committed": math.MaxInt} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // begins on the 1st at midnight
				db, err := sql.Open("sqlite", t.TempDir()+"/payouts.db")
				require.NoError(t, err)
				defer db.Close()
				_, err = db.ExecContext(t.Context(), "CREATE TABLE payouts (month TEXT PRIMARY KEY)")
				require.NoError(t, err)

				var requests, payments int
				firstSeen := map[string]time.Time{}
				provider := func(_ context.Context, key string) error {
					requests++
					if time.Since(firstSeen[key]) > 24*time.Hour {
						firstSeen[key] = time.Now()
						payments++
					}
					if requests <= lostResponses {
						return errors.New("the response was lost")
					}
					return nil
				}
				for _, pause := range []time.Duration{0, time.Hour, 19 * 24 * time.Hour} {
					<-time.After(pause)
					c := locktest.New(t, locktest.Config{Instances: 1})
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
					require.ErrorIs(t, payouts(ctx, c.Node(1), db, monthly{}, time.UTC, provider), context.DeadlineExceeded)
					cancel()
					require.NoError(t, c.Close())
				}
				require.Equal(t, 1, payments)
				if lostResponses != math.MaxInt {
					require.Equal(t, lostResponses+1, requests, "the row prevents further requests")
				}
			})
		})
	}
}
