package lockfsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Whatever happens, a process has the same Sum as before only if an excerpt would show it the same sessions and claims, and the
// other way round. What is not compared is nothing that a client settles by: who else waits, terms, values, and how far a hold
// with terms is.
func TestDigestMatchesClientSnapshot(t *testing.T) {
	c, f := newCrowd(testenv.Rand(t, 5)), New(wire.Version)
	bySum, byText := make(map[Digest]string), make(map[string]Digest)
	recalled := 0
	for step := 0; step < 800 || recalled == 0 && step < 10_000; step++ { // few crowds linger and are asked for it so late
		c.watch(f.Apply(wire.AppendEntry(nil, c.next())))
		for p := range f.registry.Processes() {
			excerpt, recalls := f.View().ClientSnapshot(sessions.ID{Replica: p.Replica, Epoch: p.Epoch}, wire.Version)
			sum, same := f.View().Digest(p, wire.Version)
			require.ElementsMatch(t, recalls, same)
			recalled += len(recalls)
			shown, err := RestoreClientSnapshot(bytes.NewReader(excerpt), wire.Version)
			require.NoError(t, err)
			own := shown.registry.Process(p.Replica, p.Epoch)
			again, _ := shown.View().Digest(own, wire.Version)
			require.Equal(t, sum, again)
			var has []string
			for s := range own.Sessions() {
				has = append(has, fmt.Sprint(s.ID))
				shown.table.eachHoldAndWait(s.ID, func(c *queue.Claim, name string) {
					has = append(has, fmt.Sprint(s.ID, c.Seq, name, c.Mode, c.Token, c.Is(queue.Lingers)))
				})
			}
			slices.Sort(has)
			text := fmt.Sprint(shown.level, p.Replica, p.Epoch, own.Batch, has)
			if before, ok := bySum[sum]; ok {
				require.Equal(t, before, text)
			}
			if before, ok := byText[text]; ok {
				require.Equal(t, before, sum)
			}
			bySum[sum], byText[text] = text, sum
		}
	}
	require.Greater(t, len(bySum), 300)
	require.NotZero(t, recalled)
}

// A client sends its digests as JSON in the handshake, so the keys must not change.
func TestDigestJSON(t *testing.T) {
	const golden = `{"Things":3,"Hash":7}`
	b, err := json.Marshal(Digest{3, 7})
	require.NoError(t, err)
	require.Equal(t, golden, string(b))
	var got Digest
	require.NoError(t, json.Unmarshal([]byte(golden), &got))
	require.Equal(t, Digest{3, 7}, got)
}
