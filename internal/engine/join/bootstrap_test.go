package join

import (
	"io"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Each case changes one thing in a round that would complete a confirmed bootstrap.
func TestBootstrapDecision(t *testing.T) {
	for name, tt := range map[string]struct {
		change     func(j *Joiner, c *probeResult)
		waits      string
		replica    uint64
		sawCluster bool
		err        error
	}{
		"all have confirmed":       {change: func(*Joiner, *probeResult) {}, replica: 1},
		"one has not confirmed":    {change: func(_ *Joiner, c *probeResult) { c.ConfirmedBootstrap = "" }, waits: "not all have confirmed"},
		"one has a new disk":       {change: func(_ *Joiner, c *probeResult) { c.DiskID[0]++ }, waits: "not all have confirmed"},
		"one is silent":            {change: func(_ *Joiner, c *probeResult) { *c = probeResult{address: "c:1", err: io.EOF} }, waits: "all 3 addresses: c:1: EOF"},
		"another list":             {change: func(_ *Joiner, c *probeResult) { c.Peers = []string{"a:1", "c:1", "d:1"} }, waits: `["d:1"] in place of ["b:1"]`},
		"other groups":             {change: func(_ *Joiner, c *probeResult) { c.Groups = 2 }, waits: "its Groups are 2, not 1"},
		"another backup":           {change: func(_ *Joiner, c *probeResult) { c.Backup = "x" }, waits: "a different backup"},
		"a peer has Join":          {change: func(_ *Joiner, c *probeResult) { c.JoinOnly = true }, waits: "it has Join set"},
		"it has Join":              {change: func(j *Joiner, _ *probeResult) { j.cfg.Join = true }, waits: "Join forbids a bootstrap"},
		"its backup is missing":    {change: func(j *Joiner, _ *probeResult) { j.cfg.RestoreErr = fs.ErrNotExist }, err: fs.ErrNotExist},
		"one saw a cluster":        {change: func(_ *Joiner, c *probeResult) { c.SawCluster = true }, sawCluster: true},
		"one runs another cluster": {change: func(_ *Joiner, c *probeResult) { c.Replica, c.BootstrapID = 3, "other" }, sawCluster: true},
		"one runs this cluster":    {change: func(_ *Joiner, c *probeResult) { c.Replica, c.BootstrapID = 3, c.ConfirmedBootstrap }, replica: 1},
	} {
		t.Run(name, func(t *testing.T) {
			j := offlineJoiner(t, t.TempDir())
			j.round(t, 1, 2, "")
			want := j.dir.Discovery()
			results := j.answers(1, 2, want.BootstrapID)
			tt.change(j, &results[1])

			wait, err := j.advance(t.Context(), results)
			require.ErrorIs(t, err, tt.err)
			require.Contains(t, wait.Reason, tt.waits)
			require.Equal(t, tt.waits == "", wait.Reason == "", wait.Reason)
			want.Replica, want.ClusterMayExist = tt.replica, tt.sawCluster
			require.Equal(t, want, j.dir.Discovery())
		})
	}
}

func TestBootstrapAlone(t *testing.T) {
	for name, tt := range map[string]struct {
		listened         time.Duration
		dialed, confirms bool
	}{
		"just started":        {},
		"undisturbed":         {listened: time.Hour, confirms: true},
		"dialed by a cluster": {listened: time.Hour, dialed: true},
	} {
		j := offlineJoiner(t, t.TempDir())
		j.cfg.Peers, j.cfg.ElectionTimeout, j.listeningSince = threeAddresses[:1], time.Hour, time.Now().Add(-tt.listened)
		j.dialedByCluster.Store(tt.dialed)
		_, err := j.advance(t.Context(), nil)
		require.NoError(t, err, name)
		require.Equal(t, tt.confirms, j.dir.Discovery().BootstrapID != "", name)
	}
}
