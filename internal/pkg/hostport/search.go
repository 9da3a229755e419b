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

	"github.com/miekg/dns"
)

// The system's resolver moves on to the next search domain when a query fails. The same name may belong to another
// deployment there. So this file tries the domains itself, and gives the resolver one fully qualified name at a time.

// search returns the addresses of the first of s.fullNames that has records.
func (s sources) search(ctx context.Context, host string) ([]netip.Addr, error) {
	var passedOver []string
	for i, name := range s.fullNames {
		if name == dns.Fqdn(host) && i == len(s.fullNames)-1 {
			break // no domain is left to move on to
		}
		ips, err := s.lookupFullName(ctx, name)
		if err == nil {
			return s.checkLoopback(ctx, host, name, ips, passedOver)
		}
		if !errors.Is(err, errNoRecords) {
			if ips := s.searchAfterFailure(ctx, host, name, s.fullNames[i+1:]); ips != nil {
				return ips, nil
			}
			return nil, fmt.Errorf("%w. No other search domain is tried after a failure. To skip the search, write the full name with a trailing dot", err)
		}
		passedOver = append(passedOver, name)
	}
	// The system may also know the name from another source, such as multicast DNS.
	ips, err := s.askSystem(ctx, host)
	if err != nil {
		return nil, err
	}
	return s.checkLoopback(ctx, host, dns.Fqdn(host), ips, passedOver)
}

// searchAfterFailure continues the search for host after a query has failed. A machine often inherits a
// search domain whose server refuses every query, and a private network may have no server for the root. Neither must
// hide a name that does not depend on that server.
//
// It returns nil for an answer that may stand in for the records of a name that has failed.
func (s sources) searchAfterFailure(ctx context.Context, host, failed string, remaining []string) []netip.Addr {
	needsDomain := !strings.Contains(host, ".")
	if needsDomain || s.isInKubernetesDomain(failed) {
		return nil
	}
	asWritten := dns.Fqdn(host)
	domainHasFailed := failed != asWritten
	for _, name := range remaining {
		ips, err := s.lookupFullName(ctx, name)
		if errors.Is(err, errNoRecords) {
			continue
		}
		if err != nil {
			domainHasFailed = true
			continue
		}
		replacesFailedDomain := domainHasFailed && name != asWritten
		if replacesFailedDomain || allLoopback(ips) || s.mayBeWildcard(ctx, name) {
			return nil
		}
		return ips
	}
	return nil
}

// isInKubernetesDomain reports whether the name server of this pod's Kubernetes cluster is the authority for name.
func (s sources) isInKubernetesDomain(name string) bool {
	if len(s.searchDomains) == 0 {
		return false
	}
	_, clusterDomain, inKubernetes := strings.Cut(s.searchDomains[0], ".svc.")
	return inKubernetes && dns.IsSubDomain(dns.Fqdn(clusterDomain), name)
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

// checkLoopback returns ips, which the search for host has found under name. It refuses loopback addresses that probably
// stand in for the late record of a name that the search has passed over.
func (s sources) checkLoopback(ctx context.Context, host, name string, ips []netip.Addr, passedOver []string) ([]netip.Addr, error) {
	if len(passedOver) == 0 || !allLoopback(ips) {
		return ips, nil
	}
	hidesService := slices.Contains(passedOver, s.serviceName(host))
	isInSearchDomain := name != dns.Fqdn(host)
	if hidesService || (isInSearchDomain && s.mayBeWildcard(ctx, name)) {
		return nil, fmt.Errorf("the search for %q has found only %q, which maps the name to loopback, %v. Each instance would find only itself there. "+
			"Check the name, or wait for its DNS record. If you run only one instance, use localhost", host, name, ips)
	}
	return ips, nil
}

// serviceName returns the full name that host would have as a Service in this pod's namespace, or "" outside Kubernetes.
func (s sources) serviceName(host string) string {
	if len(s.searchDomains) == 0 || !strings.Contains(s.searchDomains[0], ".svc.") {
		return ""
	}
	service, _, _ := strings.Cut(host, ".")
	return dns.Fqdn(service + "." + s.searchDomains[0])
}

// mayBeWildcard reports whether a random name beside name has a record too.
func (s sources) mayBeWildcard(ctx context.Context, name string) bool {
	_, domain, _ := strings.Cut(name, ".")
	_, err := s.lookupFullName(ctx, strings.ToLower(rand.Text())+"."+domain)
	return !errors.Is(err, errNoRecords)
}
