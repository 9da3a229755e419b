package main

import (
	"io"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnImpossibleValueIsAnErrorOfTheRun(t *testing.T) {
	some := map[string]float64{"heap_bytes": 1}
	for _, c := range []struct {
		value float64
		shown string
	}{
		{-83_058, "-83,058"}, {math.Inf(1), "+Inf"}, {math.Inf(-1), "-Inf"},
		{growth(nil, some, "heap_bytes"), "NaN"}, {growth(some, nil, "heap_bytes"), "NaN"}, {growth(nil, nil, "heap_bytes"), "NaN"},
	} {
		var b bench
		for _, v := range []float64{100, c.value, 100} { // the median would hide it
			b.note(row{Job: serviceJob, System: quorumlockName, Callers: 10, Where: clientsAtRest,
				Values: map[string]float64{"bytes_per_client": v, "links": 0}}, nil)
		}
		require.Equal(t, map[string]float64{"links": 0}, b.rows.list[0].Values)
		require.Empty(t, b.rows.figures())

		reason := "10 callers at rest: bytes_per_client is " + c.shown
		var table, objects strings.Builder
		b.writeTable(&table)
		require.Contains(t, table.String(), "Errors of the run\n  quorumlock, service: "+reason)
		require.NoError(t, b.writeJSON(&objects))
		require.Contains(t, objects.String(), `{"invalid":[{"job":"service","system":"quorumlock","reason":"`+reason)
	}
}

func TestAnErrorOfTheRunFailsTheProgram(t *testing.T) {
	s := settings{dir: diskDir(t)}
	for value, want := range map[float64]int{1: exitOK, -1: exitFailed} {
		b := &bench{plan: shortPlan(), jobs: []string{memoryJob}, progress: io.Discard}
		b.note(row{Job: memoryJob, Values: map[string]float64{"bytes_per_lock": value}}, nil)
		require.Equal(t, want, b.execute(s, io.Discard, io.Discard))
	}
}
