package quota

import (
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// maxQuotas is how many a Hold can tell apart.
const maxQuotas = math.MaxUint16 - 1

// Check reports quotas that bound nothing, or make no sense.
func Check(fault func(string, ...any), given []locktype.Quota) {
	type scope struct {
		prefix  string
		session bool
	}
	seen := make(map[scope]int)
	if n := len(given); n > maxQuotas {
		fault("Quotas has %d entries: must be at most %d", n, maxQuotas)
	}
	for i, q := range given {
		what := fmt.Sprintf("Quotas[%d], for %s", i, errs.QuotaScope(q.Prefix, q.PerSession))
		if !utf8.ValidString(q.Prefix) || len(q.Prefix) > wire.MaxName {
			fault("%s: Prefix must be UTF-8 of at most %d bytes, as names are", what, wire.MaxName)
		}
		if math.IsNaN(q.Rate) || math.IsInf(q.Rate, 0) || q.Rate < 0 {
			fault("%s: Rate is %v: must be a positive number of acquires a second", what, q.Rate)
		}
		for _, n := range []struct {
			field string
			value int
		}{{"Burst", q.Burst}, {"Holds", q.Holds}, {"Waiters", q.Waiters}} {
			if n.value < 0 {
				fault("%s: %s is %d: must be positive", what, n.field, n.value)
			}
		}
		if q.Rate == 0 && q.Holds == 0 && q.Waiters == 0 {
			fault("%s: Rate, Holds and Waiters are all 0: one of them must be positive", what)
		}
		if q.Rate == 0 && q.Burst != 0 {
			fault("%s: Burst is %d without a Rate", what, q.Burst)
		}
		of := scope{q.Prefix, q.PerSession}
		if first, twice := seen[of]; twice {
			fault("%s: Quotas[%d] is for the same: there may be one", what, first)
		} else {
			seen[of] = i
		}
	}
}
