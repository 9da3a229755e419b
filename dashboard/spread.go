package dashboard

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/spread"
	lockqueue "github.com/quorumlock/quorumlock/queue"
)

// This file makes the one row that stands for a spread (election.Spread). It uses only what the cluster stores, so any
// process can show the row.

// A spreadMember is a holder of a spread's shared lock.
type spreadMember struct {
	quorumlock.Holder
	report spread.Report
}

// parseSpread returns the prefix and the members if info is the shared lock of a spread. Anyone can take a lock of such a
// name, so a holder without a report is no member, and a lock without members is an ordinary lock.
func parseSpread(info *quorumlock.LockInfo) (prefix string, members []spreadMember) {
	prefix, ok := spread.PrefixOf(info.Name)
	if !ok || info.Mode != lockqueue.Shared {
		return "", nil
	}
	for _, h := range info.Holders {
		if report, ok := spread.ParseReport(h.Value); ok {
			members = append(members, spreadMember{h, report})
		}
	}
	return prefix, members
}

// isDeathRecord reports whether the lock only tells the members of a spread about the deaths of one key. Its name looks
// like that of another spread, and its value like that of an election.
func isDeathRecord(info *quorumlock.LockInfo) bool {
	if _, ok := spread.PrefixOf(info.Name); !ok || info.Mode != lockqueue.Shared || len(info.Holders) == 0 {
		return false
	}
	for _, h := range info.Holders {
		if _, ok := spread.ParseRecord(h.Value); !ok {
			return false
		}
	}
	return true
}

// toAPISpread returns nil unless info is the shared lock of a spread. countHeldKeys completes the result.
func toAPISpread(info *quorumlock.LockInfo) *api.Spread {
	prefix, members := parseSpread(info)
	if len(members) == 0 {
		return nil
	}
	v := &api.Spread{Prefix: prefix}
	for _, m := range members {
		failing := max(m.report.Failing, 0)
		v.Processes = append(v.Processes, api.SpreadProcess{
			Session: m.Session.String(), Owner: m.Owner, State: string(m.report.State), Failing: failing,
		})
		// A key fails in one process, but every process that lists a key reports that it has no leader.
		v.Failing += failing
		v.Leaderless = max(v.Leaderless, m.report.Leaderless)
		v.Keys = max(v.Keys, m.report.Keys)
		v.FailingKeys = append(v.FailingKeys, m.report.FailingKeys...)
		v.LeaderlessKeys = append(v.LeaderlessKeys, m.report.LeaderlessKeys...)
	}
	v.FailingKeys = firstKeys(v.FailingKeys, v.Failing)
	v.LeaderlessKeys = firstKeys(v.LeaderlessKeys, v.Leaderless)
	slices.SortFunc(v.Processes, func(a, b api.SpreadProcess) int {
		return cmp.Or(cmp.Compare(a.Owner, b.Owner), cmp.Compare(a.Session, b.Session))
	})
	return v
}

// firstKeys returns the first few distinct keys, and never more than the count that is shown beside them.
func firstKeys(keys []string, count int) []string {
	slices.Sort(keys)
	keys = slices.Compact(keys)
	return keys[:min(len(keys), max(count, 0), spread.MaxNamedKeys)]
}

// countHeldKeys sets the numbers of held keys in the rows of spreads. A member's session holds only its keys, the
// shared lock, and the records that its report counts. So the session's number of holds gives the answer, without a scan
// of up to 100,000 keys.
func (h *handler) countHeldKeys(ctx context.Context, rows []api.Lock) error {
	spreads := spreadRows(rows)
	if len(spreads) == 0 {
		return nil
	}
	openSessions, err := h.node.Sessions(ctx)
	if err != nil {
		return err
	}
	holds := make(map[string]int, len(openSessions))
	for _, s := range openSessions {
		holds[s.ID.String()] = s.Holds
	}
	for _, row := range spreads {
		records := countRecords(row.Holders)
		for i := range row.Spread.Processes {
			p := &row.Spread.Processes[i]
			p.Held = max(holds[p.Session]-1-records[p.Session], 0) // the session may have ended since
			row.Spread.Held += p.Held
		}
		// If the lists differ, the longest lacks keys. But each key of any list is held or without a leader.
		if row.Spread.Held > row.Spread.Keys {
			row.Spread.Keys = row.Spread.Held + row.Spread.Leaderless
		}
	}
	return nil
}

// countRecords returns how many records each holder of a spread's shared lock reports, by session.
func countRecords(holders []api.Holder) map[string]int {
	records := make(map[string]int)
	for _, h := range holders {
		if report, ok := spread.ParseReport(h.Value); ok {
			records[h.Session] = max(report.Records, 0)
		}
	}
	return records
}

// needsAttention reports whether keys of the spread do not run, or cannot run in one of its processes.
func needsAttention(s *api.Spread) bool {
	isFailing := func(p api.SpreadProcess) bool { return p.State == string(spread.Failing) }
	return s.Failing > 0 || s.Leaderless > 0 || slices.ContainsFunc(s.Processes, isFailing)
}

// spreadRows returns the rows that stand for a spread.
func spreadRows(rows []api.Lock) []api.Lock {
	return slices.DeleteFunc(slices.Clone(rows), func(l api.Lock) bool { return l.Spread == nil })
}

// singletonRows returns the rows that spreadRows leaves out.
func singletonRows(rows []api.Lock) []api.Lock {
	return slices.DeleteFunc(slices.Clone(rows), func(l api.Lock) bool { return l.Spread != nil })
}
