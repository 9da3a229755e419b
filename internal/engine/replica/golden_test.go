package replica

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

func TestFramesGolden(t *testing.T) {
	delays := raft.Delays{Scheduling: 1, Sync: 2, Stall: 3, ReadStall: 4, CoolingDown: true, PreviouslySlowedBy: raft.DutySlots}
	const fields = `"scheduling":1,"sync":2,"stall":3,"read_stall":4,"resting":true,"relieved":2`
	raw, err := json.Marshal(delays)
	require.NoError(t, err)
	require.Equal(t, "{"+fields+"}", string(raw))

	raw, err = json.Marshal(map[uint64]voterContact{
		9: {Ago: 5, Err: "e", CatchingUp: "c", RoundTrip: 6, Delays: &raft.DelayReport{Delays: delays, Age: 7}},
	})
	require.NoError(t, err)
	require.Equal(t, `{"9":{"ago":5,"err":"e","catching_up":"c","round_trip":6,"delays":{`+fields+`,"age":7}}}`, string(raw))
}
