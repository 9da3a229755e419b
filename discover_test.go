package quorumlock

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// useNameServer replaces the default resolver until the test ends. Every name has the given records.
func useNameServer(t *testing.T, records ...string) {
	system := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = system })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer func() { _ = server.Close() }()
			query := make([]byte, 512)
			if n, err := server.Read(query); err == nil { // as over TCP, a message follows its length
				response := dnsResponse(query[2:n], records)
				_, _ = server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
			}
		}()
		return client, nil
	}}
}

// dnsResponse answers a query for A or AAAA records (RFC 1035, section 4.1).
func dnsResponse(query []byte, records []string) []byte {
	const headerSize, typeA = 12, 1
	nameEnd := headerSize + bytes.IndexByte(query[headerSize:], 0) + 1
	typeAndClass := query[nameEnd : nameEnd+4]
	response := slices.Concat(query[:2], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[headerSize:nameEnd], typeAndClass)
	for _, record := range records {
		if ip := netip.MustParseAddr(record); ip.Is4() == (typeAndClass[1] == typeA) {
			sameName, ttl, size := []byte{0xc0, headerSize}, []byte{0, 0, 0, 0}, []byte{0, byte(ip.BitLen() / 8)}
			response = slices.Concat(response, sameName, typeAndClass, ttl, size, ip.AsSlice())
			response[7]++ // the number of answers
		}
	}
	return response
}

// An instance with two addresses must be listed once.
func TestDNSPrefersIPv4(t *testing.T) {
	for _, c := range []struct{ records, want []string }{
		{[]string{"127.0.0.2", "127.0.0.3"}, []string{"127.0.0.2:7000", "127.0.0.3:7000"}},
		{[]string{"::1", "127.0.0.2", "127.0.0.3"}, []string{"127.0.0.2:7000", "127.0.0.3:7000"}},
		{[]string{"::1"}, []string{"[::1]:7000"}},
	} {
		useNameServer(t, c.records...)
		listed, err := DNS("app-peers.test:7000")(t.Context())
		require.NoError(t, err)
		require.ElementsMatch(t, c.want, listed)
	}
}

func TestDNS(t *testing.T) {
	useNameServer(t)
	for _, address := range []string{"127.0.0.2:7000", "[fd00::1]:7000"} {
		listed, err := DNS(address)(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{address}, listed)
	}
	_, err := DNS("app-peers")(t.Context())
	require.ErrorIs(t, err, ErrOptions)
	require.ErrorContains(t, err, `"app-peers": must be host:port`)
	_, err = DNS("app-peers.test:7000")(t.Context())
	require.ErrorContains(t, err, "app-peers.test")
	require.ErrorContains(t, err, "a record for every instance, ready or not")
}

func TestDNSRefusesOnlyImpossibleNames(t *testing.T) {
	useNameServer(t)
	longest := strings.Repeat("a", 63)
	for says, addresses := range map[string][]string{
		"must be host:port":  {"", "app", "a:7000,b:7000", "dns:app:7000"},
		"port must be":       {"app:http", "app:7000/"},
		"host:port, without": {"dns+app:7000", "dnssrv+_raft._tcp.app", "dnssrvnoa+app:7000", "http://app", "tcp://app:7000", "dns:///app:7000"},
		"is not a DNS name":  {"a..b:7000", ".a:7000", "a..:7000", "-x:7000", "x-.a:7000", "a+b:7000", "app–peers:7000", longest + "a:7000"},
	} {
		for _, address := range addresses {
			_, err := DNS(address)(t.Context())
			require.ErrorIs(t, err, ErrOptions, address)
			require.ErrorContains(t, err, says)
			require.ErrorContains(t, err, address)
		}
	}
	for _, host := range []string{"dns.test", "App.Test.", "tasks.my_app", "_raft._tcp.test", "1.a--b.test", longest} {
		_, err := DNS(host + ":7000")(t.Context())
		require.ErrorContains(t, err, "no such host")
		require.NotErrorIs(t, err, ErrOptions, "the record may yet appear")
	}
}

func listOf(addresses ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return addresses, nil }
}

func TestDiscoverIsChecked(t *testing.T) {
	for want, change := range map[string]func(*Options){
		"Discover and Peers are both set":     func(o *Options) { o.Peers = []string{"127.0.0.1:1"} },
		"Discover and ReplicaID are both set": func(o *Options) { o.ReplicaID = 1 },
		"Discover and Members are both set":   func(o *Options) { o.Members = map[uint64]string{1: "127.0.0.1:1"} },
		"Discover and Contacts are both set":  func(o *Options) { o.Contacts = map[uint64]string{1: "127.0.0.1:1"} },
		"Discover and NonVoting are both set": func(o *Options) { o.NonVoting = true },
		"StaysListed is set without Discover": func(o *Options) { *o = Options{StaysListed: true} },
		`Address "app": must be host:port`:    func(o *Options) { o.Address = "app" },
		`Listen "7000"`:                       func(o *Options) { o.Listen = "7000" },
	} {
		o := Options{Discover: listOf("127.0.0.1:1")}
		_, err := o.complete()
		require.NoError(t, err)
		change(&o)
		_, err = o.complete()
		require.ErrorIs(t, err, ErrOptions)
		require.ErrorContains(t, err, want)
	}
}

func TestDiscoverLeavesTheDirectoryOfAReplicaAlone(t *testing.T) {
	address, dir := testenv.FreeAddresses(t, 1)[0], t.TempDir()
	replica := Options{Peers: []string{address}, Address: address, Dir: dir, ElectionTimeout: limits.MinElectionTimeout}
	replica.overrides.Grace = time.Nanosecond
	run := func() string {
		n, err := Open(replica)
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
		testenv.Eventually(t, "the cluster has an ID", func() bool { return n.Status().ClusterID != "" })
		return n.Status().ClusterID
	}
	id := run()
	_, err := Open(Options{Discover: listOf(address), Dir: dir})
	require.ErrorIs(t, err, ErrDirectory)
	require.ErrorContains(t, err, "started with Peers or Members")
	require.Equal(t, id, run())
}

func TestInstancesChooseTheirAddressesAndDirectories(t *testing.T) {
	testenv.SkipSlow(t)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	orphan, longAgo := filepath.Join(temp, "quorumlock-instance-killed"), time.Now().Add(-time.Hour)
	require.NoError(t, os.Mkdir(orphan, 0o700))
	require.NoError(t, os.Chtimes(orphan, longAgo, longAgo))
	directories := func() []string {
		paths, err := filepath.Glob(filepath.Join(temp, "quorumlock-*"))
		require.NoError(t, err)
		return paths
	}

	o := Options{Discover: listOf(testenv.FreeAddresses(t, 2)...), Logger: testenv.Logger(t)}
	var nodes [2]*Node
	for i := range nodes {
		var err error
		nodes[i], err = Open(o)
		require.NoError(t, err)
		defer func() { require.NoError(t, nodes[i].Close()) }()
		require.NoDirExists(t, orphan)
		for _, path := range directories() { // the age of a directory in use must not matter
			require.NoError(t, os.Chtimes(path, longAgo, longAgo))
		}
	}
	require.Len(t, directories(), 2)

	ctx := testenv.Shortly(t, testenv.Patience)
	session, err := nodes[0].OpenSession(ctx, TTL(time.Hour))
	require.NoError(t, err)
	_, err = session.Acquire(ctx, "name")
	require.NoError(t, err)
	_, err = nodes[1].TryAcquire(ctx, "name")
	require.ErrorIs(t, err, ErrHeld)
	require.NoError(t, nodes[0].Shutdown(ctx))
	_, err = nodes[1].Acquire(ctx, "name")
	require.NoError(t, err)
	require.NoError(t, nodes[1].Shutdown(ctx))
	require.Empty(t, directories())
}
