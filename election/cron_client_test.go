package election_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func dialer(x *simtest.Sim) link.Dial {
	replicas := make(map[uint64]*quorumlock.Node)
	for _, id := range x.IDs() {
		replicas[id] = x.Node(id)
	}
	return simtest.NewLinks(replicas).Dial
}

// connect returns a remote client whose wall clock is ahead by lead.
func connect(t *testing.T, dial link.Dial, lead time.Duration) (*quorumlock.Node, *simlog.Clock) {
	var o quorumlock.Options
	clock := simlog.NewClock(1000)
	clock.SetWall(lead)
	probe.InstallClock(&o, clock, clock.Trust)
	client, err := door.Connect(t.Context(), o, link.Route{Dial: dial})
	require.NoError(t, err)
	return client, clock
}

func TestCronWithSkewedClocks(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		defer j.start(eachMinute, nil, nodes[0])()
		advanceTo(70)
		ahead, _ := connect(t, dialer(x), 20*time.Second)
		defer ahead.Close()
		behind, clock := connect(t, dialer(x), -24*time.Hour)
		defer behind.Close()
		defer j.start(eachMinute, nil, ahead, behind)()
		advanceTo(75)
		clock.SetWall(-20 * time.Second)
		advanceTo(210)
		require.Equal(t, []int{60, 120, 180}, j.planned())
		require.Empty(t, j.logged())
	})
}

// connectWithoutAttempts returns a client whose permissions, written for release 21f55865, lack the register of attempts.
func connectWithoutAttempts(t *testing.T, x *simtest.Sim) (client *quorumlock.Node, closeClient func()) {
	caller := &link.Caller{MaxClients: 10, Authorize: func(_ context.Context, _, name string) error {
		if name == "report#cron-attempt" {
			return errors.New("unknown name")
		}
		return nil
	}}
	var serving sync.WaitGroup
	client, _ = connect(t, func(context.Context) (link.Stream, error) {
		return simtest.DialRemote(t.Context(), x.Node(4), caller, &serving)
	}, 0)
	return client, func() {
		_ = client.Close()
		serving.Wait()
	}
}

func TestRetriesOfAClientThatMayNotStoreAttempts(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		client, closeClient := connectWithoutAttempts(t, x)
		defer closeClient()
		j.work = func(ctx context.Context, a attempt) error {
			switch a.number {
			case 2: // leaves a stored attempt without an outcome, which the client cannot end
				return dies(ctx, a)
			case 5:
				return nil
			}
			return errDown
		}
		defer j.start(eachHour, election.AtLeastOnce(), nodes[0])()
		advanceTo(15)
		require.Len(t, j.all(), 2)
		defer j.start(eachHour, election.AtLeastOnce(), client)()
		advanceTo(200)
		require.Len(t, j.all(), 5)
		require.False(t, onlyJob(t, client).Failed)
	})
}

func TestClientThatMayNotStoreAttemptsBacksOffAfterTheDeathsOfOthers(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		client, closeClient := connectWithoutAttempts(t, x)
		defer closeClient()
		j.work = dies
		defer j.start(eachHour, election.AtLeastOnce(), nodes[:2]...)()
		advanceTo(60)
		require.Len(t, j.all(), 2)
		defer j.start(eachHour, election.AtLeastOnce(), client)()
		advanceTo(200)
		require.Len(t, j.all(), 2)
	})
}

func TestCronAtAClientMakesUpAMissedRun(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, _ []*quorumlock.Node) {
		client, _ := connect(t, dialer(x), 0)
		defer client.Close()
		stop := j.start(eachMinute, nil, client)
		advanceTo(50)
		stop()
		advanceTo(70)
		defer j.start(eachMinute, nil, client)()
		advanceTo(130)
		require.Equal(t, []int{60, 120}, j.planned())
		require.Zero(t, totals(client).Skips)
	})
}
