package list

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Without returns the addresses that are not among the others, which must be sorted.
func Without(addresses, others []string) []string {
	return slices.DeleteFunc(slices.Clone(addresses), func(address string) bool {
		_, found := slices.BinarySearch(others, address)
		return found
	})
}

// Abbreviate formats addresses for a message.
func Abbreviate[T any](addresses []T) string {
	const shown = 5
	if len(addresses) > shown {
		return fmt.Sprintf("%s and %d more]", strings.TrimSuffix(fmt.Sprint(addresses[:shown]), "]"), len(addresses)-shown)
	}
	return fmt.Sprint(addresses)
}

// IPOf returns the IP address in address, or the zero value if it has a name.
func IPOf(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address)
	return parsed.Addr()
}

// IsLoopback reports whether only this machine can reach address.
func IsLoopback(address string) bool { return hostport.IsLoopback(address) }
