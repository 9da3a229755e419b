package list

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Normalize validates an answer, and returns its distinct addresses in canonical form, sorted.
func Normalize(answer []string) (addresses []string, err error) {
	if len(answer) == 0 {
		return nil, errors.New("the discovery list is empty: it must name every instance, this one included")
	}
	for _, address := range answer {
		hostport.Check(func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }, "an address from Discover", address)
		addresses = append(addresses, hostport.Canonical(address))
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(addresses)
	return slices.Compact(addresses), nil
}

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

func IsLoopback(address string) bool { return IPOf(address).IsLoopback() }
