package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestACollapseEndsAndMissesItsGoals(t *testing.T) {
	for name, c := range map[string]struct {
		system  scriptedSystem
		want    outcome
		verdict string
	}{
		"answers": {func(context.Context, int, string) error { return nil }, outcome{quick: true}, " met"},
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
			require.Equal(t, c.want, b.noteOffer(row{Job: serviceJob, System: quorumlockName, Values: got.Values}, got, o.For), name)
			require.Empty(t, b.rows.invalid)
			var out strings.Builder
			b.writeFigures(&out)
			require.Equal(t, 3, strings.Count(out.String(), c.verdict), "%s: the share done and each tier's p99: %s", name, &out)
		})
	}
}
