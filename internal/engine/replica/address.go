package replica

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// CheckAddresses calls report for each zero replica ID, malformed address and duplicate address in addresses. field is
// the name of the option, for the messages.
func CheckAddresses(report func(string, ...any), field string, addresses map[uint64]string) {
	seen := make(map[string]uint64, len(addresses))
	for _, id := range sortedIDs(addresses) {
		addr := addresses[id]
		if id == 0 {
			report("%s has replica id 0: ids must be positive", field)
		}
		hostport.Check(report, fmt.Sprintf("%s[%d]", field, id), addr)
		if other, dup := seen[hostport.Canonical(addr)]; dup {
			how := fmt.Sprintf("the same address %.300q", addr)
			if addresses[other] != addr {
				how = fmt.Sprintf("the same address in two spellings, %.300q and %.300q", addresses[other], addr)
			}
			report("%s[%d] and %s[%d] have %s: each replica needs its own", field, other, field, id, how)
			continue
		}
		seen[hostport.Canonical(addr)] = id
	}
}

// formatAddresses formats the addresses for a message, quoted and sorted by replica ID.
func formatAddresses(addresses map[uint64]string) string {
	var list []string
	for _, id := range sortedIDs(addresses) {
		list = append(list, fmt.Sprintf("%d: %q", id, addresses[id]))
	}
	return "{" + strings.Join(list, ", ") + "}"
}

func sortedIDs(members map[uint64]string) []uint64 { return slices.Sorted(maps.Keys(members)) }
