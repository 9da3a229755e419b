package replica

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLossNoticesCountBrieflyAndForOneTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		su := &succession{r: &Replica{electionTimeout: time.Second, shards: []*shard{{}}}, notices: make(map[uint64]map[uint64]lossNotice)}
		frame := func(fields ...uint64) (payload []byte) {
			for _, f := range fields {
				payload = binary.BigEndian.AppendUint64(payload, f)
			}
			return payload
		}
		const term = 7
		voters := []uint64{1, 2, 3, 4}
		require.ErrorIs(t, su.handleNotice(1, frame(firstShardID, term)), errInvalidMessage)
		require.ErrorIs(t, su.handleNotice(1, frame(firstShardID+1, term, 10)), errInvalidMessage)

		require.NoError(t, su.handleNotice(1, frame(firstShardID, term, 10)))
		time.Sleep(su.lifetime() / 2)
		require.NoError(t, su.handleNotice(2, frame(firstShardID, term, 10, 99)), "a later release may add a field")
		require.NoError(t, su.handleNotice(3, frame(firstShardID, term, 11)))
		require.NoError(t, su.handleNotice(4, frame(firstShardID, term-1, 12)))
		require.NoError(t, su.handleNotice(5, frame(firstShardID, term, 13)))
		require.Equal(t, []uint64{3, 1, 2}, su.ranking(firstShardID, term, voters))

		time.Sleep(su.lifetime() / 2)
		require.Equal(t, []uint64{3, 2}, su.ranking(firstShardID, term, voters))
	})
}
