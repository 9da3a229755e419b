package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// oneLock is the place of the rows in which the callers of all five processes compete for one strict lock.
const oneLock = "one lock"

func handOffRow(callers int) row { return row{Job: instancesJob, Callers: callers, Where: oneLock} }

func (b *bench) instanceHandOffs(ctx context.Context, d deployment, callers int) (err error) {
	if d.system != discoverName && d.system != peersName {
		return nil
	}
	r := handOffRow(callers)
	r.System = d.system
	o := order{Callers: callers, Warm: b.plan.warm(callers), For: b.plan.turn * 3 / 5, Profile: b.instanceProfile(d, oneLock, fmt.Sprint(callers))}
	if r.Values, err = d.handOffs(ctx, o); err == nil {
		b.note(r, nil)
	}
	return err
}

// handOffs spreads o.Callers over the processes, and measures how fast one lock passes among them.
func (d deployment) handOffs(ctx context.Context, o order) (map[string]float64, error) {
	o.Do = waitOrder
	o.Name = lockName(oneLock, 0)
	o.At = soon()
	replies, err := d.repliesOfAll(ctx, func(id uint64) order {
		part := o.profiled(id)
		part.Callers = partOf(o.Callers, int(id-1), replicas)
		return part
	})
	if err != nil {
		return nil, err
	}
	var holds []holdSpan
	for _, r := range replies {
		for times := range slices.Chunk(r.Times, 2) {
			holds = append(holds, holdSpan{granted: times[0], released: times[1]})
		}
	}
	return handOffValues(holds, o.Warm, o.For)
}

// A holdSpan is the time for which a caller held the lock. All processes read the clock of one machine.
type holdSpan struct{ granted, released time.Duration }

// handOffValues measures the hand-offs that ended in a window. The latency includes later ones, so that a stall has a sample.
func handOffValues(holds []holdSpan, from, length time.Duration) (map[string]float64, error) {
	slices.SortFunc(holds, func(a, b holdSpan) int { return cmp.Compare(a.granted, b.granted) })
	var pauses []time.Duration
	inWindow := 0
	for i := 1; i < len(holds); i++ {
		granted := holds[i].granted
		pause := granted - holds[i-1].released
		if pause < 0 {
			return nil, fmt.Errorf("two callers held the lock at once, for %v, or the clock was set", -pause)
		}
		if granted >= from {
			pauses = append(pauses, pause)
		}
		if granted >= from && granted < from+length {
			inWindow++
		}
	}
	values := map[string]float64{"handoffs_per_s": float64(inWindow) / length.Seconds()}
	spread(values, "", pauses)
	return values, nil
}

func (rs *rows) handOffFigures(fs []figure, r *row) []figure {
	name := fmt.Sprint("instances_handoffs_", r.Callers)
	what := fmt.Sprintf("%d waiters in five processes with Discover", r.Callers)
	fs = rs.plain(fs, name+"_per_s", "hand-offs/s, "+what, "", r.key(), "handoffs_per_s", nil)
	follower := key{r.Job, r.System, 1, 0, strictTier.name + ", " + atFollower}
	rs.over(&fs, name+"_p50_vs_one_caller_follower", "hand-off p50, "+what+", to one caller's acquire at a follower", r.key(), "p50_ms", follower, "p50_ms", nil)
	return fs
}
