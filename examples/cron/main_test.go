package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

// reports receives what all instances write.
type reports chan string

func (r reports) Write(p []byte) (int, error) {
	r <- string(p)
	return len(p), nil
}

func TestEachReportIsWrittenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		written := make(reports, 100)
		for _, id := range c.Replicas() {
			go writeReports(t.Context(), c.Node(id), written)
		}

		planned, err := time.Parse("the report for 15:04:05\n", <-written)
		require.NoError(t, err)
		for range 5 {
			planned = planned.Add(5 * time.Second)
			require.Equal(t, planned.Format("the report for 15:04:05\n"), <-written)
		}
	})
}
