package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func routerSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, routerJob)
	b.plan.router = routerPlan{keys: []int{30}, callers: []int{3}, bodies: []int{200}, rounds: 1, turn: 20 * time.Millisecond, quiet: 100 * time.Millisecond, calls: 30}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	require.Positive(t, figureOf(b.rows.figures(), "router_30_3_forwarded_200_bytes_p50_vs_plain").value)
	require.Positive(t, b.rows.find(key{routerJob, quorumlockName, 3, 30, local.where(200)}).Values["p50_ms_ratio"])
	require.Contains(t, b.rows.find(key{routerJob, quorumlockName, 3, 30, withoutSockets}).Values, "routed_cpu_us")
}
