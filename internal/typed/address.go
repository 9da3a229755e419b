package typed

import (
	"encoding/json"
	"net/netip"
	"strings"
)

// This file cleans up addresses. The package is named for input that a person has typed, not for Go types.

// Address cleans up a host:port that a person has typed or pasted. It trims white space and quotes, as Value does. It
// also drops a comma left over from copying the address out of a list.
func Address(s string) string {
	if list := List(s); len(list) == 1 { // List splits at commas and white space, and drops empty items
		return list[0]
	}
	return Value(s)
}

// UnwrapList removes the brackets that templates print around a list of addresses: ["a","b"] in JSON, and [a b] in
// Helm. It returns any other text unchanged, so an IPv6 address keeps its brackets.
func UnwrapList(list string) string {
	inner, opened := strings.CutPrefix(Value(list), "[")
	inner, closed := strings.CutSuffix(inner, "]")
	if !opened || !closed {
		return list
	}
	var entries []string
	if json.Unmarshal([]byte("["+inner+"]"), &entries) == nil { // JSON strings may contain escapes
		return strings.Join(entries, ",")
	}
	// In [::1] and in [::1]:80,[::2] the first bracket belongs to an address.
	first, _, _ := strings.Cut(inner, "]")
	if ip, err := netip.ParseAddr(first); err == nil && ip.Is6() {
		return list
	}
	return inner
}
