package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// listingSmoke relies on the turns, which fail unless a read has every lock.
func listingSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, listingJob)
	b.plan.listed, b.plan.readKeys = []int{250, 2500}, 30
	b.plan.spread.balance = 0
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	require.Len(t, b.rows.of(listingJob), 2*len(pagings)+2*len(keyReads))
	require.Positive(t, b.rows.find(key{listingJob, discoverName, 0, 30, "by List, on an instance"}).Values["read_ms"])
	for _, p := range pagings {
		require.NotNil(t, figureOf(b.rows.figures(), "listing_"+p.key+"_allocated_2500_vs_250"))
	}
}
