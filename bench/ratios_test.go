package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGoals(t *testing.T) {
	require.True(t, least(2).met(2))
	require.True(t, least(2).met(3))
	require.False(t, least(2).met(1.9))
	require.True(t, most(2).met(2))
	require.True(t, most(2).met(1))
	require.False(t, most(2).met(2.1))
	require.True(t, most(0).met(0))
}

func figureOf(fs []figure, name string) *figure {
	for i := range fs {
		if fs[i].key == name {
			return &fs[i]
		}
	}
	return nil
}

func TestEtcdAtItsBestIsTheBestOfItsCallers(t *testing.T) {
	var rs rows
	pairs := func(system string, callers int, v float64) {
		rs.add(row{Job: pairsJob, System: system, Callers: callers, Where: place(system, everywhere), Values: map[string]float64{"pairs_per_s": v}})
	}
	pairs(quorumlockName, 2000, 120)
	pairs(etcdName, 512, 4)
	pairs(etcdName, 2000, 3)
	fs := rs.figures()
	require.Equal(t, 30.0, figureOf(fs, "pairs_2000_vs_etcd_best").value)
	require.Equal(t, 40.0, figureOf(fs, "pairs_2000_vs_etcd").value)
	require.Nil(t, figureOf(fs, "pairs_2000_vs_redis_rueidis"), "it was not measured")
}

func TestFiguresOfNothingAreNone(t *testing.T) {
	var rs rows
	require.Empty(t, rs.figures())
}

// printedGoals returns the summary of some rows, with single spaces between its columns.
func printedGoals(measured ...row) string {
	var b bench
	for _, r := range measured {
		b.rows.add(r)
	}
	var out strings.Builder
	b.writeFigures(&out)
	return strings.Join(strings.Fields(out.String()), " ")
}

func TestLatencyAtTheLeaderHasAGoalBesideEtcd(t *testing.T) {
	lone := func(system string, p50 float64) row {
		return row{Job: latencyJob, System: system, Callers: 1, Where: atLeader, Values: map[string]float64{"p50_ms": p50}}
	}
	require.Contains(t, printedGoals(lone(quorumlockName, 0.6), lone(etcdName, 1)), "to etcd there 0.600 at most 0.620 met")
	require.Contains(t, printedGoals(lone(quorumlockName, 0.7), lone(etcdName, 1)), "to etcd there 0.700 at most 0.620 MISSED")
}

func serviceRow(where string, values map[string]float64) row {
	return row{Job: serviceJob, System: quorumlockName, Callers: wantClients, Where: where, Values: values}
}

func TestFastAcquiresHaveAGoalForP99UnlessAReplicaDies(t *testing.T) {
	fast := func(event string, p99 float64) row {
		return serviceRow(ofFast+amount{wantOperations, fastShare}.during(event), map[string]float64{"p99_ms": p99, "max_ms": 4800})
	}
	require.Regexp(t, `acquire p99, .* 2 ms at most 3 met$`, printedGoals(fast(undisturbed, 2)))
	require.Regexp(t, `acquire p99, .* 4 ms at most 3 MISSED$`, printedGoals(fast(undisturbed, 4)))
	for _, event := range deathEvents {
		require.Regexp(t, `longest acquire, .* 4,800 ms at most 5,000 met$`, printedGoals(fast(event, 4)), event)
	}
}

func TestDescriptorsPerClientHaveBothBounds(t *testing.T) {
	for n, want := range map[float64]string{
		0.5:  `at most 5 met .* at least 1 MISSED$`,
		1.05: `at most 5 met .* at least 1 met$`,
		6:    `at most 5 MISSED .* at least 1 met$`,
	} {
		require.Regexp(t, want, printedGoals(serviceRow(restAfterMix, map[string]float64{"descriptors_per_client": n})))
	}
}

func TestZonesCompareTheP99WithEtcd(t *testing.T) {
	light := func(system string, p99 float64) row {
		return row{Job: zonesJob, System: system, Where: zonePlace(atLeader, lightZoneRate), Values: map[string]float64{"p50_ms": 12, "p99_ms": p99}}
	}
	printed := printedGoals(light(quorumlockName, 40), light(etcdName, 20))
	require.Contains(t, printed, "to etcd 2 at most 1 MISSED")
	require.Contains(t, printed, "in the worst round 2 at most 1 MISSED")
	require.Equal(t, 2, strings.Count(printed, "at most"), "the goal of the p50 is for the full load")
}

func TestZonesReportTheWorstRound(t *testing.T) {
	var rs rows
	addRound := func(system string, p99 float64) {
		rs.add(row{Job: zonesJob, System: system, Where: zonePlace(atLeader, lightZoneRate), Values: map[string]float64{"p99_ms": p99}})
	}
	for _, p99 := range []float64{10, 40, 10} {
		addRound(quorumlockName, p99)
		addRound(etcdName, 20)
	}
	require.InDelta(t, 0.5, figureOf(rs.figures(), "zones_p99_leader_vs_etcd").value, 1e-9)
	require.InDelta(t, 2, figureOf(rs.figures(), "zones_p99_leader_vs_etcd_worst").value, 1e-9)

	addRound(quorumlockName, 10)
	require.Nil(t, figureOf(rs.figures(), "zones_p99_leader_vs_etcd_worst"), "etcd has missed a round")
}
