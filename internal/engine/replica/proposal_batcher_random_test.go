package replica

import (
	"encoding/binary"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// Rounds are applied late, twice or never, with any demand. Each proposal must still leave once, in order and in time.
func TestBatcherPassesOnEveryProposalWhateverTheRoundsDo(t *testing.T) {
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			const proposals = 500
			arrivals, rounds := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2))
			var addedAt [proposals]time.Time
			var next atomic.Uint64
			b := &proposalBatcher{created: time.Now(), roundTrip: func() time.Duration { return 0 }}
			b.propose = func(entries []raftpb.Entry) {
				var ids []uint64
				for _, e := range entries {
					id := binary.BigEndian.Uint64(e.Cmd[encodingHeaderLen:])
					assert.Equal(t, next.Add(1)-1, id)
					assert.LessOrEqual(t, time.Since(addedAt[id]), maxRoundWait+maxPause)
					ids = append(ids, id)
				}
				demand := raft.Demand{IsContended: rounds.IntN(100) == 0, HasNewCaller: rounds.IntN(4) > 0}
				for range rounds.IntN(3) {
					time.AfterFunc(time.Duration(rounds.IntN(25000))*time.Microsecond, func() { b.onApplied(ids, demand) })
				}
			}
			for id := range uint64(proposals) {
				addedAt[id] = time.Now()
				b.add(1+arrivals.Uint64N(1+seed%3), raftpb.Entry{Cmd: binary.BigEndian.AppendUint64(make([]byte, encodingHeaderLen), id)})
				time.Sleep(time.Duration(arrivals.IntN(4000)) * time.Microsecond)
			}
			time.Sleep(time.Second)
			assert.EqualValues(t, proposals, next.Load())
		})
	}
}
