package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// The values of api.SpreadProcess.State that the table does not show as they are.
const (
	stateEstablished = "established"
	stateNoList      = "no_list"
	stateNoWatch     = "no_watch"
	stateFailing     = "failing"
)

// formatSpreadRow returns the row of "quorumlock elections" for the shared lock of a spread. It fills the columns of an
// election, so that the table stays the same for the scripts that read it.
func formatSpreadRow(l api.Lock) string {
	s := l.Spread
	var shares []string
	for _, p := range s.Processes {
		shares = append(shares, formatShare(p))
	}
	value := formatKeyCounts(s) + "; " + strings.Join(shares, ", ")
	return formatCells(shellQuote(l.Name), countProcesses(len(s.Processes)), value, "", "", l.WaiterCount, lastKnown(spreadState(s), l.Stale), "")
}

// spreadState returns the worst state of a spread's keys.
func spreadState(s *api.Spread) string {
	switch {
	case s.Failing > 0:
		return api.StateFailing
	case s.Leaderless > 0:
		return api.StateNoLeader
	}
	return api.StateRunning
}

// formatKeyCounts returns a text such as "9 of 10 keys, 1 without a leader (acme)".
func formatKeyCounts(s *api.Spread) string {
	text := countOf(s.Keys, "key", "keys")
	if s.Held != s.Keys {
		text = fmt.Sprintf("%d of %s", s.Held, text)
	}
	if s.Failing > 0 {
		text += fmt.Sprintf(", %d failing%s", s.Failing, formatKeyNames(s.FailingKeys, s.Failing))
	}
	if s.Leaderless > 0 {
		text += fmt.Sprintf(", %d without a leader%s", s.Leaderless, formatKeyNames(s.LeaderlessKeys, s.Leaderless))
	}
	return text
}

// formatKeyNames returns some of total keys in parentheses, or "" if there are none.
func formatKeyNames(keys []string, total int) string {
	if len(keys) == 0 {
		return ""
	}
	var names []string
	for _, key := range keys {
		names = append(names, shellQuote(key))
	}
	if total > len(keys) {
		names = append(names, "...")
	}
	return " (" + strings.Join(names, " ") + ")"
}

// formatShare returns a text such as "web-1/7: 80 (new, 2 failing)".
func formatShare(p api.SpreadProcess) string {
	var notes []string
	switch p.State {
	case stateEstablished:
	case stateNoList:
		notes = append(notes, "no list of keys")
	case stateNoWatch:
		notes = append(notes, "cannot watch the locks")
	case stateFailing:
		notes = append(notes, "keys fail here")
	default:
		notes = append(notes, p.State)
	}
	if p.Failing > 0 {
		notes = append(notes, fmt.Sprintf("%d failing", p.Failing))
	}
	text := fmt.Sprintf("%s: %d", cmp.Or(p.Owner, "session "+p.Session), p.Held)
	if len(notes) > 0 {
		text += " (" + strings.Join(notes, ", ") + ")"
	}
	return text
}

func countProcesses(n int) string { return countOf(n, "process", "processes") }

func countOf(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}
