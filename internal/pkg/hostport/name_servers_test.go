package hostport

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"
)

// A zone has the addresses of each name. Among them, "fail", "failA" and "failAAAA" cause a server failure, and
// "refuse" a refusal. A name may begin with the wildcard "*".
type zone map[string]string

func (z zone) recordsOf(name string) string {
	for pattern, records := range z {
		if domain, isWildcard := strings.CutPrefix(pattern, "*"); isWildcard && strings.HasSuffix(name, domain) {
			return records
		}
	}
	return z[name]
}

// dial connects to a name server in memory. Over UDP, it truncates a response after one record.
func (z zone) dial(_ context.Context, network, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer func() { _ = server.Close() }()
		conn := dns.Conn{Conn: server}
		if query, err := conn.ReadMsg(); err == nil {
			response := z.respond(query)
			if network == "udp" && len(response.Answer) > 1 {
				response.Answer, response.Truncated = response.Answer[:1], true
			}
			_ = conn.WriteMsg(response)
		}
	}()
	return client, nil
}

func (z zone) respond(query *dns.Msg) *dns.Msg {
	q, response := query.Question[0], new(dns.Msg).SetReply(query)
	if response.Authoritative = true; z.recordsOf(q.Name) == "" {
		response.Rcode = dns.RcodeNameError
	}
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}
	for record := range strings.FieldsSeq(z.recordsOf(q.Name)) {
		switch ip := net.ParseIP(record); {
		case record == "fail", record == "fail"+dns.TypeToString[q.Qtype]:
			response.Rcode = dns.RcodeServerFailure
		case record == "refuse":
			response.Rcode = dns.RcodeRefused
		case q.Qtype == dns.TypeA && ip.To4() != nil:
			response.Answer = append(response.Answer, &dns.A{Hdr: header, A: ip})
		case q.Qtype == dns.TypeAAAA && strings.Contains(record, ":"):
			response.Answer = append(response.Answer, &dns.AAAA{Hdr: header, AAAA: ip})
		}
	}
	return response
}

func serve(z zone) nameServers {
	return nameServers{&dns.ClientConfig{
		Servers: []string{"ns1", "ns2"}, Port: "53", Search: []string{"first.test", "second.test", "."}, Ndots: 1, Timeout: 60,
	}, z.dial}
}

func TestNameServersSearchInOrder(t *testing.T) {
	for first, want := range map[string]string{
		"":                          "[10.9.9.9]",
		"10.0.0.1 10.0.0.2 fd00::1": "[10.0.0.1 10.0.0.2]",
		"fd00::1":                   "[fd00::1]",
		"10.0.0.1 failAAAA":         "[10.0.0.1]",
		"fd00::1 failA":             "SERVFAIL",
	} {
		ips, err := serve(zone{"app.first.test.": first, "app.second.test.": "10.9.9.9"}).lookup(t.Context(), "app")
		requireResult(t, want, ips, err)
	}
}

func TestSilentNameServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := zone{"app.": "10.0.0.1"}
		ns := serve(z)
		ns.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == "ns1:53" || ctx.Err() != nil {
				silent, _ := net.Pipe()
				return silent, ctx.Err()
			}
			return z.dial(ctx, network, address)
		}
		ips, err := ns.lookup(t.Context(), "app.")
		requireResult(t, "[10.0.0.1]", ips, err)

		ctx, cancel := context.WithCancel(t.Context())
		start := time.Now()
		time.AfterFunc(time.Second, cancel)
		_, err = ns.lookup(ctx, "app.")
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, time.Second, time.Since(start))
	})
}
