package simtest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock"
)

// FillJobTable claims runs until the cluster can store no further job. The jobs are named "tenant/A/B", for numbers from 0.
func FillJobTable(t *testing.T, n *quorumlock.Node) {
	const workers = 1024
	var filling sync.WaitGroup
	for w := range workers {
		filling.Go(func() {
			for i := range quorumlock.MaxJobs / workers {
				if _, err := n.ClaimTick(t.Context(), fmt.Sprint("tenant/", w, "/", i), 1); err != nil {
					assert.ErrorIs(t, err, quorumlock.ErrTooManyJobs)
				}
			}
		})
	}
	filling.Wait()
}
