package hostport

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxHost is the longest name that the DNS can have.
const maxHost = 253

// Check reports an address that no other replica can dial.
func Check(fault func(string, ...any), field, addr string) {
	host, ok := split(fault, field, addr)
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
	host, ok := split(fault, field, addr)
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

func split(fault func(string, ...any), field, addr string) (host string, ok bool) {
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
