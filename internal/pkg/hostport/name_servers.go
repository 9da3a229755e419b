package hostport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

var errNoRecords = errors.New("the name server has no record of it")

// nameServers looks up a name without the hosts file, which package net cannot do.
type nameServers struct {
	config *dns.ClientConfig
	dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// systemNameServers returns those of resolv.conf, dialed as net.DefaultResolver dials them.
func systemNameServers() nameServers {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		config, _ = dns.ClientConfigFromReader(strings.NewReader("")) // the defaults
	}
	if len(config.Servers) == 0 {
		config.Servers = []string{"127.0.0.1"} // as in package net
	}
	if r := net.DefaultResolver; r != nil && r.Dial != nil {
		return nameServers{config, r.Dial}
	}
	return nameServers{config, new(net.Dialer).DialContext}
}

// fullNames returns the fully qualified names that host may stand for, in the order in which to try them.
func (ns nameServers) fullNames(host string) []string {
	config := *ns.config
	for _, domain := range config.Search {
		// A name such as app.ns.svc.cluster.local is complete, and should not depend on the servers of other domains.
		if domain != "." && dns.IsSubDomain(dns.Fqdn(domain), dns.Fqdn(host)) {
			config.Ndots = min(config.Ndots, 1)
		}
	}
	return slices.DeleteFunc(config.NameList(host), func(name string) bool {
		_, valid := dns.IsDomainName(name)
		return !valid // too long, or from the search domain "."
	})
}

// lookup returns the IPv4 or else the IPv6 addresses of host, in the first search domain that has any. A failure ends
// the search, since host may be another deployment in the next domain.
func (ns nameServers) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	for _, name := range ns.fullNames(host) {
		for _, recordType := range []uint16{dns.TypeA, dns.TypeAAAA} {
			if ips, err := ns.query(ctx, name, recordType); err != nil || len(ips) > 0 {
				return ips, err
			}
		}
	}
	return nil, errNoRecords
}

// query returns the addresses from the first server that answers.
func (ns nameServers) query(ctx context.Context, name string, recordType uint16) (_ []netip.Addr, err error) {
	const maxUDPSize = 1232 // as in package net
	question := new(dns.Msg).SetQuestion(name, recordType).SetEdns0(maxUDPSize, false)
	for _, server := range ns.config.Servers {
		var response *dns.Msg
		if response, err = ns.exchange(ctx, "udp", server, question); response != nil && response.Truncated {
			response, err = ns.exchange(ctx, "tcp", server, question)
		}
		switch {
		case err != nil:
			err = fmt.Errorf("the name server %s fails: %w", server, err)
		case response.Rcode != dns.RcodeSuccess && response.Rcode != dns.RcodeNameError:
			err = fmt.Errorf("the name server %s answers %s", server, dns.RcodeToString[response.Rcode])
		default:
			return addressesIn(response), nil
		}
	}
	return nil, err
}

func (ns nameServers) exchange(ctx context.Context, network, server string, question *dns.Msg) (*dns.Msg, error) {
	client := dns.Client{Timeout: time.Duration(ns.config.Timeout) * time.Second}
	ctx, cancel := context.WithTimeout(ctx, client.Timeout)
	defer cancel()
	conn, err := ns.dial(ctx, network, net.JoinHostPort(server, ns.config.Port))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // the client observes only the deadline
	response, _, err := client.ExchangeWithConnContext(ctx, question, &dns.Conn{Conn: conn})
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return response, err
}

func addressesIn(response *dns.Msg) (ips []netip.Addr) {
	for _, record := range response.Answer {
		var data net.IP
		switch record := record.(type) {
		case *dns.A:
			data = record.A
		case *dns.AAAA:
			data = record.AAAA
		}
		if ip, ok := netip.AddrFromSlice(data); ok {
			ips = append(ips, ip)
		}
	}
	return preferIPv4(ips)
}
