package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestRaiseTokens(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		url := serve(t, n).URL
		code, _, errs := tried(t, "raise-tokens", "-url", url, "1796000000000042")
		require.Equal(t, exitUsage, code, errs)

		time.Sleep(time.Minute)
		foreign := time.Now().UnixMicro()
		code, out, errs := tried(t, "raise-tokens", "-url", url)
		require.Zero(t, code, errs)
		var floor int64
		_, err := fmt.Sscanf(out, "done: raise-tokens: the tokens were raised to the floor %d", &floor)
		require.NoError(t, err, out)
		require.Greater(t, floor, foreign)
		hold, err := n.Acquire(soon(t), "a")
		require.NoError(t, err)
		require.Greater(t, int64(hold.Token()), floor)
	})
}
