package manifesttest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
)

// A run is one run of the example's scheduled job.
type run struct {
	process     string
	planned, at time.Time
}

// A history is what all processes have logged, in the order of time.
type history struct {
	terms                    // of the singleton
	tenants map[string]terms // of each key of the spread
	runs    []run
	starts  map[string]time.Time // of each process
	refused []string             // the processes that failed for lack of credentials, and named the remedy
}

// readHistory reads one PROCESS.log for each process, in the format of the container runtime. A process that was killed
// could not log the end of its term, so killed says when it had ended.
func readHistory(logs fs.FS, killed map[string]time.Time) (history, error) {
	h := history{tenants: make(map[string]terms), starts: make(map[string]time.Time)}
	files, err := fs.Glob(logs, "*.log")
	if err != nil {
		return h, err
	}
	for _, file := range files {
		text, err := fs.ReadFile(logs, file)
		if err != nil {
			return h, err
		}
		process := strings.TrimSuffix(file, ".log")
		for line := range strings.Lines(string(text)) {
			if err := h.add(process, line); err != nil {
				return h, fmt.Errorf("%s: %w: %s", file, err, line)
			}
		}
	}
	h.terms.complete(killed)
	for _, tenant := range h.tenants {
		tenant.complete(killed)
	}
	slices.SortFunc(h.runs, func(a, b run) int { return a.at.Compare(b.at) })
	return h, nil
}

// messages are the beginnings of the log messages that a history records.
var messages = []string{"the application starts", "the exporter ", "the tenant ", "the report runs"}

// add records a line of the form "TIME STREAM FLAG TEXT", if it has one of the messages. It returns an error if the line
// shows that the process failed, unless it only lacked credentials.
func (h *history) add(process, line string) error {
	fields := strings.SplitN(line, " ", 4)
	if !strings.HasSuffix(line, "\n") || len(fields) < 4 {
		return nil // it is still being written
	}
	failed := strings.Contains(line, `"msg":"the application failed"`)
	if failed && strings.Contains(line, "QUORUMLOCK_SECRET") && strings.Contains(line, "QUORUMLOCK_ALLOW_PLAINTEXT") {
		h.refused = append(h.refused, process)
		return nil
	}
	if failed || strings.HasPrefix(fields[3], "panic: ") || strings.HasPrefix(fields[3], "fatal error: ") {
		return errors.New("the process failed")
	}
	if !slices.ContainsFunc(messages, func(m string) bool { return strings.Contains(line, `"msg":"`+m) }) {
		return nil
	}
	var entry struct {
		Time, Planned time.Time
		Msg, Tenant   string
		Token         uint64
	}
	if err := json.Unmarshal([]byte(fields[3]), &entry); err != nil {
		return err
	}
	switch entry.Msg {
	case "the application starts":
		h.starts[process] = entry.Time
	case "the exporter starts":
		h.terms = append(h.terms, term{process: process, token: entry.Token, start: entry.Time})
	case "the exporter stops":
		return h.terms.stop(process, entry.Token, entry.Time)
	case "the tenant starts":
		h.tenants[entry.Tenant] = append(h.tenants[entry.Tenant], term{process: process, token: entry.Token, start: entry.Time})
	case "the tenant stops":
		return h.tenants[entry.Tenant].stop(process, entry.Token, entry.Time)
	case "the report runs":
		h.runs = append(h.runs, run{process: process, planned: entry.Planned.UTC(), at: entry.Time})
	}
	return nil
}

// audit returns the violations: terms that overlap, tokens that do not grow, and planned runs that repeat.
func (h history) audit() error {
	violations := h.terms.violations("the singleton")
	for name, tenant := range h.tenants {
		violations = append(violations, tenant.violations(name)...)
	}
	ranIn := make(map[time.Time]string)
	for _, r := range h.runs {
		if first, ran := ranIn[r.planned]; ran {
			violations = append(violations, fmt.Errorf("a run repeated: that of %v, in %s and in %s", r.planned, first, r.process))
		}
		ranIn[r.planned] = r.process
	}
	return errors.Join(violations...)
}

// skipped returns the runs that were planned after a time and did not happen, although a later one did.
func (h history) skipped(after time.Time) (skipped []time.Time) {
	next := after.Truncate(time.Second).Add(time.Second).UTC()
	for _, r := range slices.SortedFunc(slices.Values(h.runs), func(a, b run) int { return a.planned.Compare(b.planned) }) {
		for ; !next.After(r.planned); next = next.Add(time.Second) {
			if next.Before(r.planned) {
				skipped = append(skipped, next)
			}
		}
	}
	return skipped
}

func TestSkippedRunsAreFound(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0).UTC() }
	h := history{runs: []run{{planned: at(1)}, {planned: at(5)}, {planned: at(4)}, {planned: at(7)}}}
	require.Equal(t, []time.Time{at(3), at(6)}, h.skipped(at(2)))
	require.Empty(t, h.skipped(at(6)))
}

// The audit passes a correct history, and names the violation in each wrong one.
func TestAuditFindsViolations(t *testing.T) {
	at := func(second int) time.Time { return time.Date(2026, 1, 1, 0, 0, second, 0, time.UTC) }
	line := func(second int, rest string) string {
		return fmt.Sprintf(`%[1]s stderr F {"time":%[1]q,"level":"INFO",%s}`+"\n", at(second).Format(time.RFC3339), rest)
	}
	starts := func(second, token int) string {
		return line(second, fmt.Sprintf(`"msg":"the exporter starts","token":%d`, token))
	}
	stops := func(second, token int) string {
		return line(second, fmt.Sprintf(`"msg":"the exporter stops","token":%d`, token))
	}
	tenant := func(name, event string, second, token int) string {
		return line(second, fmt.Sprintf(`"msg":"the tenant %s","tenant":%q,"token":%d`, event, name, token))
	}
	runs := func(second, planned int) string {
		return line(second, fmt.Sprintf(`"msg":"the report runs","planned":%q`, at(planned).Format(time.RFC3339)))
	}
	cases := map[string]struct {
		a, b   string // the logs of two processes
		killed map[string]time.Time
		pause  time.Duration
		want   string
	}{
		"a handover":           {a: starts(1, 7) + runs(2, 2) + stops(3, 7), b: runs(3, 3) + starts(5, 8), pause: 2 * time.Second},
		"a killed holder":      {a: starts(1, 7), b: starts(5, 8), killed: map[string]time.Time{"a": at(4)}, pause: time.Second},
		"an overlap":           {a: starts(1, 7) + stops(5, 7), b: starts(4, 8), want: "the singleton ran twice"},
		"a term within a term": {a: starts(2, 8) + stops(3, 8), b: starts(1, 7) + stops(5, 7), want: "the singleton ran twice"},
		"a term without end":   {a: starts(1, 7), b: starts(4, 8), want: "the singleton ran twice"},
		"a kill too late":      {a: starts(1, 7), b: starts(4, 8), killed: map[string]time.Time{"a": at(5)}, want: "the singleton ran twice"},
		"an equal token":       {a: starts(1, 7) + stops(2, 7), b: starts(3, 7), want: "the token did not grow"},
		"a lower token":        {a: starts(1, 7) + stops(2, 7), b: starts(3, 6), want: "the token did not grow"},
		"a repeated run":       {a: runs(2, 2) + runs(3, 3), b: runs(9, 2), want: "a run repeated"},

		"two tenants at once":    {a: starts(1, 7) + tenant("x", "starts", 1, 9) + stops(3, 7), b: tenant("y", "starts", 2, 5) + starts(5, 8), pause: 2 * time.Second},
		"a tenant's overlap":     {a: tenant("x", "starts", 1, 7) + tenant("x", "stops", 5, 7), b: tenant("x", "starts", 4, 8), want: "x ran twice"},
		"a tenant's lower token": {a: tenant("x", "starts", 1, 7) + tenant("x", "stops", 2, 7), b: tenant("x", "starts", 3, 6), want: "the token did not grow"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			h, err := readHistory(fstest.MapFS{"a.log": {Data: []byte(c.a)}, "b.log": {Data: []byte(c.b)}}, c.killed)
			require.NoError(t, err)
			if c.want != "" {
				require.ErrorContains(t, h.audit(), c.want)
				return
			}
			require.NoError(t, h.audit())
			require.Equal(t, []time.Duration{c.pause}, h.pauses(at(0)))
		})
	}
}
