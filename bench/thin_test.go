package main

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThinSmoke(t *testing.T) {
	t.Parallel()
	if os.Getenv("QUORUMLOCK_TEST_FOREIGN") == "" {
		t.Skip("QUORUMLOCK_TEST_FOREIGN is not set: the test needs Python and Node")
	}
	systems, want := []string{quorumlockName}, []string{pythonName, nodeName, pythonName, nodeName}
	if _, err := exec.LookPath("redis-server"); err == nil && exec.Command(python(t.Context()), "-c", "import redis").Run() == nil {
		systems, want = append(systems, rueidisName), append(want, redisPyName)
	}
	b := tiny(t, systems, thinJob)
	b.plan.lone, b.plan.turn = time.Millisecond, 50*time.Millisecond
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	var measured []string
	for _, r := range b.rows.of(thinJob) {
		require.Positive(t, r.Values["pairs_per_s"], r.System)
		measured = append(measured, r.System)
	}
	require.Equal(t, want, measured)
	require.Len(t, b.rows.thinFigures(), 4*(len(systems)-1), "each client has a ratio if redis-py took part")
}
