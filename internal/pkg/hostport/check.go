package hostport

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// maxHostLen is the maximum length of a DNS name.
const maxHostLen = 253

// maxAddressLen is more than any host and port need.
const maxAddressLen = 300

// Check calls errorf if addr is not an address that other replicas can dial. field names the option in the message.
func Check(errorf func(string, ...any), field, addr string) {
	host, ok := splitHost(errorf, field, addr)
	if !ok {
		return
	}
	if host == "" {
		errorf("%s %q: the host is missing: it must be where the other replicas dial this one; only Listen may leave it out", field, addr)
		return
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case err != nil:
		checkHostName(errorf, field, addr, host)
	case strings.ContainsFunc(ip.Zone(), isInvalidRune), strings.ContainsAny(ip.Zone(), templateChars):
		errorf("%s %q: %q has an invalid network interface name after the %%", field, addr, host)
	case ip.Unmap().IsUnspecified():
		errorf("%s %q: no other machine can dial %s: give the name or the address of the replica's machine, and set its Listen to %q to listen on all interfaces",
			field, addr, host, addr)
	case ip.Unmap().IsMulticast(), ip.Unmap() == broadcast:
		errorf("%s %q: %s belongs to no single machine: give the name or the address of one", field, addr, host)
	case ip.Is6() && ip.IsLinkLocalUnicast() && ip.Zone() == "":
		errorf("%s %q: %s is link-local, and cannot be dialled without a zone: give another address of the machine", field, addr, host)
	}
}

// CheckListen calls errorf if addr is not a valid listen address. Unlike Check, it accepts a wildcard or empty host.
func CheckListen(errorf func(string, ...any), field, addr string) {
	host, ok := splitHost(errorf, field, addr)
	if !ok || host == "" {
		return
	}
	switch ip, err := netip.ParseAddr(host); {
	case err != nil:
		checkHostName(errorf, field, addr, host)
	case strings.ContainsAny(ip.Zone(), templateChars):
		errorf("%s %q: %q has an invalid network interface name after the %%", field, addr, host)
	}
}

// CheckResolvable returns an error if Check rejects addr, or if its host breaks the rules of DNS and is not in the hosts
// file. It asks no name server.
func CheckResolvable(field, addr string) (err error) {
	Check(func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }, field, addr)
	host, _, _ := net.SplitHostPort(addr)
	if _, notIP := netip.ParseAddr(host); err == nil && notIP != nil && !dnsName.MatchString(host) && !inHostsFile(host) {
		err = fmt.Errorf("%s %q: %q is not a DNS name: each part between dots must have 1 to 63 ASCII letters, digits, "+
			"underscores or hyphens, and no hyphen at either end", field, addr, host)
	}
	if prefix := schemePrefix.FindString(addr); err != nil && prefix != "" {
		return fmt.Errorf("%s %.300q: must be host:port, without %q: only the A and AAAA records of the host are looked up", field, addr, prefix)
	}
	return err
}

var (
	dnsName = regexp.MustCompile(`^(\w([\w-]{0,61}\w)?(\.|$))+$`)
	// schemePrefix matches the scheme of a URL, and prefixes such as dns+ and dnssrv+, which other programs accept.
	schemePrefix = regexp.MustCompile(`(?i)^([a-z][a-z0-9+]*://+|dns[a-z]*\+)`)
)

// Quote quotes what should be an address, for a message. Text without a port may be a secret in the wrong option.
func Quote(addr string) string {
	if !strings.Contains(addr, ":") {
		return typed.Quote(addr)
	}
	return fmt.Sprintf("%.*q", maxAddressLen, addr)
}

// splitHost returns the host of addr. If addr is not host:port with a valid port, it calls errorf and returns false.
func splitHost(errorf func(string, ...any), field, addr string) (host string, ok bool) {
	if addr == "" {
		errorf("%s is empty: must be host:port", field)
		return "", false
	}
	if len(addr) > maxAddressLen { // the other messages quote the whole address
		errorf("%s %s: must be host:port, with a host of at most %d bytes", field, typed.Quote(addr), maxHostLen)
		return "", false
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		// The error is unwrapped, because its message repeats the address unquoted.
		if addrErr, ok := errors.AsType[*net.AddrError](err); ok {
			err = errors.New(addrErr.Err)
		}
		errorf("%s %s: must be host:port: %v", field, Quote(addr), err)
		return "", false
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || strconv.Itoa(n) != port {
		errorf("%s %q: port must be a number from 1 to 65535, without a sign or leading zeros (port 0 would change at each start)", field, addr)
		return "", false
	}
	return host, true
}

// checkHostName validates a host that did not parse as an IP address. It rejects a name whose last label is numeric,
// because resolvers interpret such names differently.
func checkHostName(errorf func(string, ...any), field, addr, host string) {
	name := strings.TrimSuffix(host, ".")
	lastLabel := name[strings.LastIndexByte(name, '.')+1:]
	switch {
	case lastLabel != "" && strings.Trim(lastLabel, "0123456789") == "":
		errorf("%s %q: %q is not an IP address: must be four numbers from 0 to 255 without leading zeros, or IPv6 in brackets", field, addr, host)
	case name == "" || len(name) > maxHostLen || strings.ContainsFunc(name, isInvalidRune):
		errorf("%s %q: %q is not a host name", field, addr, host)
	case strings.ContainsAny(name, templateChars+punctuationChars):
		stray, _ := utf8.DecodeRuneInString(name[strings.IndexAny(name, templateChars+punctuationChars):])
		errorf("%s %q: %q is not a host name, which cannot contain %q: look for a variable that was not expanded, a stray quote, "+
			"or a list that was not split", field, addr, host, stray)
	}
}

// Host names are checked against these deny lists rather than the DNS rules, because a hosts file or a resolver may
// know names that those rules forbid.
const (
	templateChars    = "${}\"'`“”‘’"    // left behind by a template or a shell
	punctuationChars = `()<>\,;:=*|&!^` // invalid in a host name, but possible in the name of a network interface
)

// isInvalidRune reports whether r can appear neither in a host name nor in the name of a network interface.
func isInvalidRune(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune(" /@?#%[]", r) }

var broadcast = netip.AddrFrom4([4]byte{255, 255, 255, 255})
