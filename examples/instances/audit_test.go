package main

import (
	"bytes"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
)

func at(second int64) time.Time { return time.Unix(1_000_000+second, 0) }

func (h *history) addHold(lock string, instance uint64, token fencing.Token, first, last int64) {
	h.addWrite(write{instance, lock, token, at(first)})
	h.addWrite(write{instance, lock, token, at(last)})
}

// goodHistory has a rolling update that moves the singleton twice, a lost quorum that costs instance 3 its locks, and a
// quiet step.
func goodHistory() *history {
	h := newHistory()
	h.addStep(stepResult{step{name: "update", rolls: true}, at(0), at(100), true})
	h.addStep(stepResult{step{name: "disaster", losesQuorum: true}, at(100), at(200), true})
	h.addStep(stepResult{step{name: "scale"}, at(200), at(300), true})
	h.addHold(exporter, 2, 20, 21, 30) // writes of different instances can arrive out of order
	h.addHold(exporter, 1, 10, 1, 20)
	h.addHold(exporter, 3, 30, 40, 105)
	h.addHold(exporter, 4, 40, 120, 250)
	h.addStop(1, at(20))
	h.addStop(2, at(30))
	h.addHold(inbox(3), 3, 5, 1, 105)
	h.addHold(inbox(3), 3, 41, 120, 250)
	h.addRun(jobRun{1, at(1)})
	h.addRun(jobRun{4, at(121)})
	return h
}

func TestAuditAcceptsAGoodHistory(t *testing.T) {
	var out bytes.Buffer
	h := goodHistory()
	require.Equal(t, exitOK, verdict(&out, h.audit()), out.String())
	n, pause := h.moves(h.steps[0])
	require.Equal(t, 2, n)
	require.Equal(t, 10*time.Second, pause)
}

func TestAuditRejectsWrongHistories(t *testing.T) {
	for want, spoil := range map[string]func(h *history){
		"instance 1 still held exporter 1s after instance 2":  func(h *history) { h.addWrite(write{1, exporter, 10, at(22)}) },
		"instance 3 still held exporter 1s after instance 4":  func(h *history) { h.addWrite(write{3, exporter, 30, at(121)}) },
		"instance 5 got exporter with token 29, after":        func(h *history) { h.addHold(exporter, 5, 29, 110, 111) },
		"instance 5 got exporter with token 30, after":        func(h *history) { h.addHold(exporter, 5, 30, 110, 111) },
		"instance 3 got inbox/3 with token 4, after":          func(h *history) { h.addHold(inbox(3), 3, 4, 110, 111) },
		"instances 1 and 2 both ran":                          func(h *history) { h.addRun(jobRun{2, at(1).UTC()}) },
		"instances 4 and 4 both ran":                          func(h *history) { h.addRun(jobRun{4, at(121)}) },
		`not after "disaster"`:                                func(h *history) { h.steps[1].resumed = false },
		`instance 3 lost inbox/3 in "scale"`:                  func(h *history) { h.addHold(inbox(3), 3, 50, 260, 270) },
		`instance 4 lost exporter in "scale"`:                 func(h *history) { h.addHold(exporter, 3, 50, 260, 270) },
		`instance 1 lost exporter in "update"`:                func(h *history) { h.addStop(1, at(25)) },
		`"update" moved it 3 times`:                           func(h *history) { h.addHold(exporter, 5, 25, 32, 35); h.addStop(5, at(35)) },
		"in 0 terms\n         it never ran at all":            func(h *history) { delete(h.holds, exporter) },
		"cron job was repeated\n         it never ran at all": func(h *history) { h.runs = nil },
	} {
		h := goodHistory()
		spoil(h)
		var out bytes.Buffer
		require.Equal(t, exitFailed, verdict(&out, h.audit()), want)
		require.Contains(t, out.String(), want)
		require.Equal(t, 1, strings.Count(out.String(), "WRONG"), out.String())
	}
}

func TestResumptionNeedsEveryJob(t *testing.T) {
	h := goodHistory()
	require.True(t, h.workedSince(at(120), []uint64{3}))
	require.False(t, h.workedSince(at(120), []uint64{3, 4}), "instance 4 has no inbox")
	require.False(t, h.workedSince(at(121), []uint64{3}), "the cron job has not run")
	h.addRun(jobRun{3, at(280)})
	h.addWrite(write{3, inbox(3), 41, at(280)})
	require.False(t, h.workedSince(at(260), []uint64{3}), "the singleton has not written")
}

func TestStoreRefusesAndRecordsAStaleWrite(t *testing.T) {
	h := newHistory()
	server := httptest.NewServer(&store{history: h})
	defer server.Close()
	in := &instance{config: config{ID: 1, Parent: server.URL}}
	require.NoError(t, in.write(t.Context(), exporter, 2))
	require.ErrorIs(t, in.write(t.Context(), exporter, 1), fencing.ErrStale)
	require.Len(t, h.holds[exporter], 2)
}
