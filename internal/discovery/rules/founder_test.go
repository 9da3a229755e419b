package rules

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func TestFounder(t *testing.T) {
	host2IsOlder := func(in *instance) {
		in.settle(1, 2, 3)
		in.from(2).Uptime = time.Hour
	}
	check(t, host2IsOlder, func(in *instance) string { return Founder(in.State, in.now) }, []row[string]{
		{"a new process defers to an older process", nil, addr(2)},
		{"both have started together", func(in *instance) { in.from(2).Uptime = in.now.Uptime + times.Settle }, addr(1)},
		{"the older process is in a crash loop", func(in *instance) { in.from(2).InCrashLoop = true }, addr(1)},
		{"the older process follows a single crash", func(in *instance) { in.from(2).Crashes = 1 }, addr(2)},
		{"a process that follows a crash defers to one that has started with it", func(in *instance) {
			in.Crashes = 1
			in.from(2).Uptime = in.now.Uptime
		}, addr(2)},
		{"but not to a much newer process", func(in *instance) {
			in.Crashes = 1
			in.wait(times.CrashPenalty)
			in.from(2).Uptime = 0
		}, addr(1)},
		{"a process in a crash loop defers to a newer process", func(in *instance) {
			in.Crashes = 2
			in.FormerUptime = timing.ProvenAge
			in.wait(timing.ProvenAge)
			in.from(2).Uptime = 0
		}, addr(2)},
		{"it has run for long enough", func(in *instance) { in.wait(timing.ProvenAge) }, addr(1)},
		{"the older process cannot found", func(in *instance) { in.from(2).CannotFound = true }, addr(1)},
		{"a silent instance may be able to", func(in *instance) {
			in.Join = true
			in.from(2).CannotFound = true
		}, addr(3)},
		{"an instance shares its answer", func(in *instance) { in.List.SharedBy = addr(3) }, addr(3)},
		{"the shared answer is new", func(in *instance) {
			in.answer(1, 2, 3, 4)
			in.List.SharedBy = addr(3)
		}, addr(2)},
	})
}
