package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// maxHost is the longest name that the DNS can have.
const maxHost = 253

// CheckAddress reports an address that no other replica can dial.
func CheckAddress(fault func(string, ...any), field, addr string) {
	host, ok := splitAddress(fault, field, addr)
	if !ok {
		return
	}
	if host == "" {
		fault("%s %q: the host is missing: it must be where the other replicas dial this one; only Listen may leave it out", field, addr)
		return
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case err != nil:
		checkHost(fault, field, addr, host)
	case strings.ContainsFunc(ip.Zone(), odd), strings.ContainsAny(ip.Zone(), unexpanded):
		fault("%s %q: %q has no name of a network interface behind the %%", field, addr, host)
	case ip.Unmap().IsUnspecified():
		fault("%s %q: no other machine can dial %s: give the name or the address of the replica's machine, and set its Listen to %q if it is to listen on all of them",
			field, addr, host, addr)
	case ip.Unmap().IsMulticast(), ip.Unmap() == broadcast:
		fault("%s %q: %s belongs to no single machine: give the name or the address of one", field, addr, host)
	case ip.Is6() && ip.IsLinkLocalUnicast() && ip.Zone() == "":
		fault("%s %q: %s is link-local, and cannot be dialled without a zone: give another address of the machine", field, addr, host)
	}
}

// CheckListen reports an address at which nobody can listen. Unlike one that is dialled it
// may stand for all of a machine's.
func CheckListen(fault func(string, ...any), field, addr string) {
	host, ok := splitAddress(fault, field, addr)
	if !ok || host == "" {
		return
	}
	switch ip, err := netip.ParseAddr(host); {
	case err != nil:
		checkHost(fault, field, addr, host)
	case strings.ContainsAny(ip.Zone(), unexpanded):
		fault("%s %q: %q has no name of a network interface behind the %%", field, addr, host)
	}
}

func splitAddress(fault func(string, ...any), field, addr string) (host string, ok bool) {
	if addr == "" {
		fault("%s is empty: must be host:port", field)
		return "", false
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		var bad *net.AddrError // which says the address once more, as it is
		if errors.As(err, &bad) {
			err = errors.New(bad.Err)
		}
		fault("%s %q: must be host:port: %v", field, addr, err)
		return "", false
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || strconv.Itoa(n) != port {
		fault("%s %q: port must be a number from 1 to 65535, the same at each start, without a sign or leading zeros", field, addr)
		return "", false
	}
	return host, true
}

// checkHost reports what is neither a name nor an IP address. A name that ends in a number
// is none, and would mean another address to each resolver.
func checkHost(fault func(string, ...any), field, addr, host string) {
	bare := strings.TrimSuffix(host, ".")
	last := bare[strings.LastIndexByte(bare, '.')+1:]
	switch {
	case last != "" && strings.Trim(last, "0123456789") == "":
		fault("%s %q: %q is not an IP address: must be four numbers from 0 to 255 without leading zeros, or IPv6 in brackets", field, addr, host)
	case bare == "" || len(bare) > maxHost || strings.ContainsFunc(bare, odd):
		fault("%s %q: %q is not a host name", field, addr, host)
	case strings.ContainsAny(bare, unexpanded+punctuation):
		stray, _ := utf8.DecodeRuneInString(bare[strings.IndexAny(bare, unexpanded+punctuation):])
		fault("%s %q: %q is not a host name, which cannot contain %q: look for a variable that was not expanded, a stray quote, "+
			"or a list that was not split", field, addr, host, stray)
	}
}

// These characters are refused one by one, since a hosts file or a resolver may know names that the rules of the DNS forbid.
const (
	unexpanded  = "${}\"'`“”‘’"    // left behind by a template or a shell
	punctuation = `()<>\,;:=*|&!^` // in no host name, but possibly in the name of a network interface
)

// odd is what stands in no name of a host or a network interface.
func odd(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune(" /@?#%[]", r) }

var broadcast = netip.AddrFrom4([4]byte{255, 255, 255, 255})

// UnwrapList returns a list of addresses without the brackets in which templates print one: ["a","b"] in JSON, and [a b] in
// Helm. It returns any other text as it is, so an IPv6 address keeps its brackets.
func UnwrapList(list string) string {
	inner, opened := strings.CutPrefix(typed.Value(list), "[")
	inner, closed := strings.CutSuffix(inner, "]")
	if !opened || !closed {
		return list
	}
	var entries []string
	if json.Unmarshal([]byte("["+inner+"]"), &entries) == nil { // which may have escapes
		return strings.Join(entries, ",")
	}
	// In [::1] and in [::1]:80,[::2] the first bracket belongs to an address.
	first, _, _ := strings.Cut(inner, "]")
	if ip, err := netip.ParseAddr(first); err == nil && ip.Is6() {
		return list
	}
	return inner
}

// CompareAddresses orders addresses, however they are spelled.
func CompareAddresses(a, b string) int {
	return strings.Compare(peer.CanonicalAddress(a), peer.CanonicalAddress(b))
}

// CheckPlaces reports what is wrong with the addresses of some replicas.
func CheckPlaces(fault func(string, ...any), field string, places map[uint64]string) {
	seen := make(map[string]uint64, len(places))
	for _, id := range ids(places) {
		addr := places[id]
		if id == 0 {
			fault("%s has replica id 0: ids must be positive", field)
		}
		CheckAddress(fault, fmt.Sprintf("%s[%d]", field, id), addr)
		if other, dup := seen[peer.CanonicalAddress(addr)]; dup {
			how := fmt.Sprintf("the same address %q", addr)
			if places[other] != addr {
				how = fmt.Sprintf("the same address in two spellings, %q and %q", places[other], addr)
			}
			fault("%s[%d] and %s[%d] have %s: each replica needs its own", field, other, field, id, how)
			continue
		}
		seen[peer.CanonicalAddress(addr)] = id
	}
}

// Loopback tells whether addr can be dialled on its own machine only.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(peer.CanonicalAddress(addr))
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// listPlaces shows addresses by replica id, quoted.
func listPlaces(places map[uint64]string) string {
	var list []string
	for _, id := range ids(places) {
		list = append(list, fmt.Sprintf("%d: %q", id, places[id]))
	}
	return "{" + strings.Join(list, ", ") + "}"
}
