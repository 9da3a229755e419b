package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Five proposers come 300 µs apart, a millisecond after each round. Only paced ones are waited for.
func TestPacedProposersShareARound(t *testing.T) {
	for _, paced := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r, number := newRounds(), uint64(0)
			r.isPaced = func([]byte) bool { return paced }
			for range 6 {
				for range 5 {
					number++
					r.ask(number)
					<-time.After(300 * time.Microsecond)
				}
				for done := 0; done < len(r.all()) || len(r.last()) > 0 && r.last()[len(r.last())-1] != number; {
					if done < len(r.all()) {
						r.onCommitted(r.all()[done])
						done++
					} else {
						<-time.After(100 * time.Microsecond)
					}
				}
				<-time.After(time.Millisecond)
			}
			require.Equal(t, paced, len(r.last()) == 5, "paced: %v, rounds: %v", paced, r.all())
		})
	}
}

func TestOnlyCongestionDelaysRounds(t *testing.T) {
	p := pacedDelays{isPaced: func([]byte) bool { return true }}
	rounds := func(took time.Duration) {
		for range 50 {
			p.recordRound(took)
			p.extendDelaysIfPaced(nil)
		}
	}
	rounds(40 * time.Millisecond)
	require.Zero(t, p.pacedRoundWait(), "distant replicas")
	rounds(time.Second)
	require.InDelta(t, 4*maxRoundExcess, p.pacedRoundWait(), float64(time.Millisecond))
	for range pacedRoundCount {
		p.recordRound(time.Second)
	}
	require.Zero(t, p.pacedRoundWait()+p.pacedBatchDelay(), "the clients have gone")
}
