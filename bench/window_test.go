package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestATurnOutlastsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalling := scriptedSystem(func(context.Context, int, string) error {
			time.Sleep(10 * time.Second)
			return nil
		})
		values := make(map[string]float64)
		require.NoError(t, pairsTurn(t.Context(), stalling, order{Callers: 1, For: time.Second}, values))
		require.InEpsilon(t, 0.1, values["pairs_per_s"], 0.01)
	})
}

func TestATurnOfOnlyFailuresEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("refused")
		failing := scriptedSystem(func(context.Context, int, string) error { return refused })
		err := pairsTurn(t.Context(), failing, order{Callers: 1, For: time.Second}, make(map[string]float64))
		require.ErrorContains(t, err, refused.Error())
	})
}
