package discovery

import (
	"testing"
	"time"
)

func TestVotersGetTheirTimeAfterAnOutage(t *testing.T) {
	runInBubble(t, "from when they answer again", func(t *testing.T, f *fixture) {
		a, b, leader := f.open(1), f.open(2), leaderReport(clusterOf(1, 1, 1, 2, 3), 3)
		for i, in := range []*testInstance{a, b} {
			in.follow(leader)
			in.invite(uint64(1+i), leader)
		}
		a.ask(2)
		time.Sleep(time.Minute)
		a.settle(1, 2)
		b.settle(1, 2)
		for range a.times.Stuck / time.Second {
			a.ask(2)
			a.requireWaits("2 of 3 voters respond")
			time.Sleep(time.Second)
		}
		a.ask(2)
		a.requireFounds()
	})
}
