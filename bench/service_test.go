package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestACollapseEndsAndMissesItsGoals(t *testing.T) {
	for name, c := range map[string]struct {
		system  scriptedSystem
		want    outcome
		verdict string
	}{
		"answers": {func(context.Context, int, string) error { return nil }, outcome{quick: true, sustained: true}, " met"},
		"refuses": {func(context.Context, int, string) error { return errors.New("refused") }, outcome{collapsed: true}, " MISSED"},
		"hangs": {func(ctx context.Context, _ int, _ string) error {
			<-ctx.Done()
			return ctx.Err()
		}, outcome{collapsed: true}, " MISSED"},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := order{Callers: 4, Rate: 200, Fast: fastShare, Warm: time.Second, For: time.Second}
			got, began := reply{Values: make(map[string]float64)}, time.Now()
			require.NoError(t, offerTurn(t.Context(), c.system, o, &got))
			require.LessOrEqual(t, time.Since(began), o.Warm+o.For+drainLimit)

			var b bench
			require.Equal(t, c.want, b.noteOffer(row{Job: serviceJob, System: quorumlockName, Values: got.Values}, got), name)
			require.Empty(t, b.rows.invalid)
			var out strings.Builder
			b.writeFigures(&out)
			require.Equal(t, 3, strings.Count(out.String(), c.verdict), "%s: the share done and each tier's p99: %s", name, &out)
		})
	}
}

func TestAnOfferDoesNotWaitForItsClientAndRepeatsNoName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 100 * time.Millisecond
		var seen sync.Map
		system := scriptedSystem(func(_ context.Context, _ int, name string) error {
			time.Sleep(slow)
			if _, again := seen.LoadOrStore(name, true); again || len(strings.TrimPrefix(name, quorumlock.FastPrefix)) != nameLen {
				return errors.New(name)
			}
			return nil
		})
		got := reply{Values: make(map[string]float64)}
		require.NoError(t, offerTurn(t.Context(), system, order{Callers: 1, Rate: 2000, Fast: fastShare, Warm: time.Second, For: 4 * time.Second}, &got))
		require.Zero(t, got.Values["errors"], got.Text)
		require.InEpsilon(t, 2000, got.Values["operations_per_s"], 0.05)
		for _, took := range append(got.Times, got.Fast...) {
			require.Equal(t, slow, took)
		}
	})
}

func TestAnOverloadCountsRefusalsTimeoutsAndTheRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		well := time.Now().Add(4 * time.Second)
		system := scriptedSystem(func(ctx context.Context, caller int, _ string) error {
			switch {
			case time.Now().After(well):
				return nil
			case caller == 0:
				return quorumlock.ErrBusy
			}
			<-ctx.Done()
			return ctx.Err()
		})
		o := order{Callers: 2, Rate: 2000, For: 2 * time.Second, Deadline: time.Second, Tail: tail{Rate: 1000, For: 8 * time.Second, Normal: time.Millisecond}}
		got := reply{Values: make(map[string]float64)}
		require.NoError(t, offerTurn(t.Context(), system, o, &got))
		require.InEpsilon(t, 1000, got.Values["refused"], 0.1)
		require.InEpsilon(t, 1000, got.Values["timed_out"], 0.1)
		require.Zero(t, got.Values["errors"])
		addRecovery(got.Values, got.Intervals, o.Tail.step(), o.For)
		require.Equal(t, 2.0, got.Values["recovery_s"])
		addRecovery(got.Values, got.Intervals[:16], o.Tail.step(), o.For)
		require.Zero(t, got.Values["recovered"])
	})
}

func TestSlowestSecondIsNotHiddenByACatchUp(t *testing.T) {
	require.Equal(t, 0.5, slowestSecond([]second{{Due: 100, Done: 50}, {Due: 100, Done: 150}, {}}))
}

func TestWhereOfALoadIsParsedBack(t *testing.T) {
	for _, want := range []amount{{rate: 5400}, {4500, fastShare}} {
		got, event, ok := parseWhere(want.during(coldStart))
		require.True(t, ok)
		require.Equal(t, want, got)
		require.Equal(t, coldStart, event)
	}
	_, _, ok := parseWhere(ofFast + amount{4500, fastShare}.during(coldStart))
	require.False(t, ok)
}
