package quota

import (
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// maxQuotas is the maximum number of quotas. A Hold (a granted lock) stores the index of its quota in a uint16.
const maxQuotas = math.MaxUint16 - 1

// Check validates quotas, and calls errorf for each one that is invalid, duplicated or sets no limit.
func Check(errorf func(string, ...any), quotas []locktype.Quota) {
	type scope struct {
		prefix  string
		session bool
	}
	seen := make(map[scope]int)
	if n := len(quotas); n > maxQuotas {
		errorf("Quotas has %d entries: must be at most %d", n, maxQuotas)
	}
	for i, q := range quotas {
		what := fmt.Sprintf("Quotas[%d], for %s", i, errs.QuotaScope(q.Prefix, q.PerSession))
		if !utf8.ValidString(q.Prefix) || len(q.Prefix) > wire.MaxName {
			errorf("%s: Prefix must be UTF-8 of at most %d bytes, as names are", what, wire.MaxName)
		}
		if math.IsNaN(q.Rate) || math.IsInf(q.Rate, 0) || q.Rate < 0 {
			errorf("%s: Rate is %v: must be a positive number of acquires a second, or 0 for no limit", what, q.Rate)
		}
		for _, n := range []struct {
			field string
			value int
		}{{"Burst", q.Burst}, {"Holds", q.Holds}, {"Waiters", q.Waiters}} {
			if n.value < 0 {
				errorf("%s: %s is %d: must be positive, or 0 to leave it unset", what, n.field, n.value)
			}
		}
		if q.Rate == 0 && q.Holds == 0 && q.Waiters == 0 {
			errorf("%s: Rate, Holds and Waiters are all 0: one of them must be positive", what)
		}
		if q.Rate == 0 && q.Burst != 0 {
			errorf("%s: Burst is %d without a Rate", what, q.Burst)
		}
		key := scope{q.Prefix, q.PerSession}
		if first, duplicate := seen[key]; duplicate {
			errorf("%s: Quotas[%d] has the same prefix and scope: only one is allowed", what, first)
		} else {
			seen[key] = i
		}
	}
}
