package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListingSmoke(t *testing.T) {
	t.Parallel()
	b := tiny(t, []string{quorumlockName}, listingJob)
	b.plan.listed = []int{250, 2500}
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	require.Len(t, b.rows.of(listingJob), 2*len(pagings))
	for _, p := range pagings {
		require.NotNil(t, figureOf(b.rows.figures(), "listing_"+p.key+"_allocated_2500_vs_250"))
	}
}
