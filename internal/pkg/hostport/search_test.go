package hostport

import (
	"net"
	"strings"
	"testing"
)

func TestSearchDomains(t *testing.T) {
	const (
		pod, laptop       = "ns.svc.cluster.test svc.cluster.test cluster.test dev.test", "home.test dev.test"
		service           = "app.ns.svc.cluster.test."
		failure, loopback = "No other search domain is tried", "maps the name to loopback"
	)
	for name, c := range map[string]struct {
		search, host string
		zone         zone
		want         string
	}{
		"the first domain wins":           {pod, "app", zone{service: "10.0.0.1", "app.dev.test.": "10.9.9.9"}, "[10.0.0.1]"},
		"also with only IPv6":             {pod, "app", zone{service: "fd00::1", "app.dev.test.": "10.9.9.9"}, "[fd00::1]"},
		"a later domain":                  {pod, "app.ns.svc", zone{service: "10.0.0.1"}, "[10.0.0.1]"},
		"no record":                       {pod, "app", zone{}, "must have a record for every instance"},
		"a server failure":                {pod, "app", zone{service: "fail", "app.dev.test.": "10.9.9.9"}, failure},
		"a refusal":                       {pod, "app", zone{service: "refuse", "app.dev.test.": "10.9.9.9"}, failure},
		"only A fails":                    {pod, "app", zone{service: "failA", "app.dev.test.": "10.9.9.9"}, failure},
		"only AAAA fails":                 {pod, "app", zone{service: "failAAAA", "app.dev.test.": "10.9.9.9"}, failure},
		"a failure before the bare name":  {pod, "app", zone{service: "fail", "app.": "10.9.9.9"}, failure},
		"a short name needs its domain":   {laptop, "app", zone{"app.home.test.": "fail", "app.": "10.9.9.9"}, failure},
		"a complete name needs no domain": {pod, "app.ns.svc.cluster.test", zone{service: "10.0.0.1", "*.dev.test.": "fail"}, "[10.0.0.1]"},
		"nor does a trailing dot":         {pod, "app.example.", zone{"app.example.": "10.0.0.1", "*.dev.test.": "fail"}, "[10.0.0.1]"},
		"loopback in place of a Service":  {pod, "app", zone{"app.dev.test.": "127.0.0.1"}, loopback},
		"loopback for the bare name":      {pod, "app", zone{"app.": "127.0.0.1"}, loopback},
		"loopback for the namespace":      {pod, "app.ns", zone{"*.ns.": "127.0.0.1"}, loopback},
		"a wildcard for loopback":         {laptop, "app", zone{"*.dev.test.": "127.0.0.1"}, loopback},
		"a wildcard below a domain":       {pod, "app.web", zone{"*.web.dev.test.": "127.0.0.1"}, loopback},
		"a wildcard for IPv6 loopback":    {laptop, "app", zone{"*.dev.test.": "::1"}, loopback},
		"a developer's own record":        {laptop, "app", zone{"app.dev.test.": "127.0.0.1"}, "[127.0.0.1]"},
		"a developer's first domain":      {laptop, "app", zone{"*.home.test.": "127.0.0.1"}, "[127.0.0.1]"},
		"a developer's full name":         {pod, "app.dev.test", zone{"*.dev.test.": "127.0.0.1"}, "[127.0.0.1]"},
		"a public name for loopback":      {pod, "app.example", zone{"*.example.": "127.0.0.1"}, "[127.0.0.1]"},
	} {
		t.Run(name, func(t *testing.T) {
			ips, err := sourcesOf(c.zone, c.search, 5, c.host).lookup(t.Context(), c.host)
			requireResult(t, c.want, ips, err)
		})
	}
}

func TestSearchAfterAFailure(t *testing.T) {
	const (
		pod, server = "ns.svc.cluster.test svc.cluster.test cluster.test corp.test dev.test", "corp.test dev.test"
		host        = "app.service.consul"
		asWritten   = host + "."
		inCorp      = host + ".corp.test."
		inDev       = host + ".dev.test."
		failure     = "No other search domain is tried"
	)
	for name, c := range map[string]struct {
		search string
		ndots  int
		zone   zone
		want   string
	}{
		"a domain refuses":               {pod, 5, zone{inCorp: "refuse", asWritten: "10.0.0.1"}, "[10.0.0.1]"},
		"two domains fail":               {server, 5, zone{inCorp: "fail", inDev: "failAAAA", asWritten: "10.0.0.1"}, "[10.0.0.1]"},
		"the root fails":                 {server, 1, zone{asWritten: "fail", inDev: "10.0.0.1"}, "[10.0.0.1]"},
		"no record":                      {pod, 5, zone{inCorp: "refuse"}, failure},
		"Kubernetes fails":               {pod, 5, zone{host + ".svc.cluster.test.": "fail", asWritten: "10.9.9.9"}, failure},
		"another domain has the name":    {pod, 5, zone{inCorp: "refuse", inDev: "10.9.9.9", asWritten: "10.0.0.1"}, failure},
		"the root and a domain fail":     {server, 1, zone{asWritten: "fail", inCorp: "fail", inDev: "10.9.9.9"}, failure},
		"a wildcard as written":          {pod, 5, zone{inCorp: "refuse", "*.service.consul.": "10.9.9.9"}, failure},
		"a wildcard domain":              {server, 1, zone{asWritten: "fail", "*.dev.test.": "10.9.9.9"}, failure},
		"loopback in place of a failure": {pod, 5, zone{inCorp: "refuse", asWritten: "127.0.0.1"}, failure},
	} {
		t.Run(name, func(t *testing.T) {
			ips, err := sourcesOf(c.zone, c.search, c.ndots, host).lookup(t.Context(), host)
			requireResult(t, c.want, ips, err)
		})
	}
}

func sourcesOf(z zone, search string, ndots int, host string) sources {
	servers := serve(z)
	servers.config.Search = strings.Fields(search)
	servers.config.Ndots = ndots
	return sources{
		system:        &net.Resolver{PreferGo: true, Dial: z.dial},
		inHostsFile:   func(string) bool { return false },
		searchDomains: servers.config.Search,
		fullNames:     servers.fullNames(host),
	}
}
