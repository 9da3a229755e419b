package quorumlock

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestDNS(t *testing.T) {
	system := net.DefaultResolver
	defer func() { net.DefaultResolver = system }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("no name server")
	}}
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
	require.ErrorContains(t, err, "also for one that is not ready")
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
		"Discover and Join are both set":      func(o *Options) { o.Join = true },
		"Discover and NonVoting are both set": func(o *Options) { o.NonVoting = true },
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
	replica := Options{Peers: []string{address}, Address: address, Dir: dir}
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
