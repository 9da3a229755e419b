package hostport

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// The system's resolver moves on to the next search domain when a query fails. The same name may belong to another
// deployment there. So this file tries the domains itself, and gives the resolver one fully qualified name at a time.

// search returns the addresses of the first of s.fullNames that has records.
func (s sources) search(ctx context.Context, host string) ([]netip.Addr, error) {
	for i, name := range s.fullNames {
		domain := strings.TrimPrefix(name, strings.TrimSuffix(host, ".")+".")
		if domain == "" && i == len(s.fullNames)-1 {
			break // no domain is left to move on to
		}
		ips, err := s.lookupFullName(ctx, name)
		if errors.Is(err, errNoRecords) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("%w. No other search domain is tried after a failure. To skip the search, write the full name with a trailing dot", err)
		}
		isFallback := i > 0 && domain != ""
		if isFallback && allLoopback(ips) && s.mayHideLateRecord(ctx, domain, s.fullNames[:i]) {
			return nil, fmt.Errorf("%q has no record yet, and the search domain %q maps the name to loopback, %v, where each instance would find only itself. "+
				"For a single instance, use localhost or %q", s.fullNames[0], domain, ips, name)
		}
		return ips, nil
	}
	// The system may also know the name from another source, such as multicast DNS.
	return s.askSystem(ctx, host)
}

// lookupFullName returns errNoRecords only if the name server has said so for both IP families.
func (s sources) lookupFullName(ctx context.Context, name string) ([]netip.Addr, error) {
	if s.inHostsFile(name) { // the entry is not for the name that the user wrote
		return s.askNameServers(ctx, name)
	}
	ips, err := s.askSystem(ctx, name)
	if !isNotFound(err) {
		return ips, err
	}
	// A lookup of both families reports only one of their two errors.
	for _, network := range []string{"ip4", "ip6"} {
		ips, err := s.system.LookupNetIP(ctx, network, name)
		if !isNotFound(err) {
			return preferIPv4(ips), err
		}
	}
	return nil, errNoRecords
}

func isNotFound(err error) bool {
	dnsErr, ok := errors.AsType[*net.DNSError](err)
	return ok && dnsErr.IsNotFound
}

// mayHideLateRecord reports whether an answer from a search domain is probably not the one that the user meant. That is
// so if the search has passed over the name of a Kubernetes Service, or if the domain has a wildcard record.
func (s sources) mayHideLateRecord(ctx context.Context, domain string, passedOver []string) bool {
	isService := func(name string) bool { return strings.Contains(name, ".svc.") }
	if slices.ContainsFunc(passedOver, isService) {
		return true
	}
	_, err := s.lookupFullName(ctx, strings.ToLower(rand.Text())+"."+domain)
	return !errors.Is(err, errNoRecords)
}
