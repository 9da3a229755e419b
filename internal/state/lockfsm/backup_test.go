package lockfsm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A name that finds no room, in an entry that no initial member makes, leaves the tokens beyond all
// that were granted, and the rest restored.
func TestRestoredTokensNeedNoBars(t *testing.T) {
	f := New(wire.Version)
	full := PageOf(Hash("a"))
	name := "0"
	for i := 0; PageOf(Hash(name)) != full; i++ {
		name = fmt.Sprint(i)
	}
	elder := sessions.ID{Replica: 9, Epoch: 1, Seq: 1}
	f.table.addSession(elder)
	f.table.addRecord(f.table.seek(Hash("a"), "a"), record{seq: 1, token: 1, session: f.table.sessionIndex(elder)})
	f.table.pages[full].live += MaxSlots - 1 // as if there were so many
	f.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}}))
	part := &wire.RestorePart{Origin: wire.Origin{Checksum: strings.Repeat("a", 64), PartsTotal: 1}, Token: 7000,
		Ticks: []wire.JobRecord{{Job: "nightly", Tick: 20}}, Delays: []wire.NamedDelay{{Name: name, For: time.Second}}}
	f.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Restore, Extras: &wire.Extras{Part: part}}}}))
	require.EqualValues(t, 1, f.restoredBackup.PartsDone)
	require.EqualValues(t, 7000, f.token)
	require.EqualValues(t, 20, f.jobs["nightly"].Tick)
	require.Empty(t, f.timers)
}
