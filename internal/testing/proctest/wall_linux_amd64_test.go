package proctest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/testing/harm"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func init() {
	harms["set wall clock"] = func(o order) error {
		ahead, err := time.ParseDuration(o.Name)
		if err != nil {
			return err
		}
		return harm.SetWallClock(ahead)
	}
}

// Five processes hold a lock each while their wall clocks jump by hours and years, ahead
// and back, each to another time. Nobody loses a session, and no waiter is granted
// anything. When the leader dies then, the next waiter is granted its lock as late as
// always.
func TestProcessesWallClockJumps(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("starts five processes")
	}
	const ttl, year = 5 * time.Second, 365 * 24 * time.Hour
	ps := newProcesses(t, time.Minute, 300*time.Millisecond) // every jump is longer than these leases
	waits := make(map[uint64]<-chan answer)
	for _, id := range ps.ids() {
		_, waits[id] = ps.hold(id, ps.other(id), fmt.Sprint("of ", id))
	}
	jumps := 0
	for began := boottime.Now(); boottime.Now()-began < ttl; {
		for _, ahead := range []time.Duration{time.Hour, -time.Hour, year, -year, 0} {
			for _, id := range ps.ids() {
				ps.ask(id, "set wall clock", (time.Duration(id-2) * ahead).String())
				jumps++
				ps.ask(id, "acquire", fmt.Sprint("jump ", jumps)) // renews its session
				<-time.After(50 * time.Millisecond)               // its timers fire at this setting
				for _, other := range ps.ids() {
					ps.ask(other, "validate", fmt.Sprint("of ", other))
				}
			}
		}
	}
	for id, c := range waits {
		select {
		case a := <-c:
			t.Fatalf("the lock of replica %d was granted to another one: %+v", id, a)
		default:
		}
	}
	leader := ps.leader()
	asked := boottime.Now()
	_, next := ps.holdFor(ttl, leader, ps.other(leader), "short lease")
	ps.kill(leader)
	ps.leader() // it counts the lease already
	for _, id := range ps.ids() {
		ps.ask(id, "set wall clock", (-year).String())
	}
	delay := ps.get(next).At - asked // a year, if the lease were counted by the wall clock
	t.Logf("%d jumps; the leader killed, its lock granted after %v of a TTL of %v", jumps, delay, ttl)
	require.Greater(t, delay, ttl/2, "its lease ran on")
}
