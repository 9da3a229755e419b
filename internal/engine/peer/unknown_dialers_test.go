package peer

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

// listenWith starts a Transport on a loopback port.
func listenWith(t *testing.T, cfg Config) *Transport {
	t.Helper()
	var err error
	cfg.Listener, err = net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	if cfg.Self.Replica != 0 {
		cfg.Store, err = CreateStore(filepath.Join(t.TempDir(), "peers.json"))
		require.NoError(t, err)
	}
	cfg.Self.Address = cfg.Listener.Addr().String()
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	tr := New(cfg)
	tr.Open()
	t.Cleanup(func() { require.NoError(t, tr.Close()) })
	return tr
}

// firstAnswer sends one frame over TLS, and returns the answer.
func firstAnswer(t *testing.T, to *Transport, as *Certificates, kind Kind, payload []byte) (Kind, []byte) {
	t.Helper()
	conn, err := tls.Dial("tcp", to.cfg.Self.Address,
		&tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpnProtocol}, Certificates: []tls.Certificate{as.current.Load().cert}})
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()
	require.NoError(t, conn.SetDeadline(time.Now().Add(enough)))
	require.NoError(t, writeFrame(conn, kind, payload, new([]byte)))
	kind, payload, err = readFrame(conn, maxHandshakeFrame, new([]byte))
	require.NoError(t, err)
	return kind, payload
}

func TestOnlyPeersLearnAboutTheCluster(t *testing.T) {
	ca, list := newCA(t, "ca"), []string{hosts[1], hosts[2]}
	of := func(c *x509.Certificate) *Certificates { return holding(t, ca, c, ca) }
	host := func(name string) *Certificates { return of(testca.Hosts(name)) }
	uri := func(uri string) *Certificates { return of(testca.URI(testca.Hosts("mail.test"), uri)) }
	shared := host("one.test")
	shared.shared = true
	self := Identity{Cluster: "secret", Replica: 2, DiskID: DiskID{2}, Members: []uint64{1, 2}, Bootstrapped: true}
	helloOf := func(cluster string, to uint64) []byte {
		return (&hello{Identity: Identity{Cluster: cluster, Replica: 1, DiskID: DiskID{1}}, to: to}).encode()
	}
	for name, cfg := range map[string]Config{
		"Peers":           {Self: self, Auth: Auth{Certificates: host("two.test")}, ConfiguredAddresses: func(uint64) []string { return list }},
		"Members":         {Self: self, Auth: Auth{Certificates: host("two.test")}, ConfiguredAddresses: func(id uint64) []string { return []string{hosts[id]} }},
		"empty directory": {Self: Identity{Cluster: "secret"}, Auth: Auth{Certificates: host("two.test")}},
		"Discover":        {Self: self, Auth: Auth{Certificates: shared}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.HandleQuery = func(Query) QueryResponse { return QueryResponse{Peers: list} }
			tr := listenWith(t, cfg)
			frames := map[Kind][][]byte{
				kindQuery:     {[]byte("{}")},
				kindBootQuery: {tr.encodeBootQuery(cfg.Self.Replica)},
				kindHello:     {helloOf("secret", 2), helloOf("secret", 3), helloOf("other", 2), {0xff, 0xff}},
			}
			for _, other := range []*Certificates{host("mail.test"), uri("quorumlock://other/1"), uri("quorumlock://secret/client/a")} {
				for kind, payloads := range frames {
					for _, payload := range payloads {
						kind, answer := firstAnswer(t, tr, other, kind, payload)
						require.Equal(t, kindReject, kind)
						r, err := decodeRejection(answer)
						require.NoError(t, err)
						require.Equal(t, (&Rejection{Code: CodeBadCertificate, By: r.By, Text: r.Text}).encode(), answer)
						require.Regexp(t, `^the certificate is for (\S+ )?mail.test, which is not [A-Za-z, ]+$`, r.Text)
					}
				}
			}

			peers := []*Certificates{host("one.test")}
			if !cfg.Auth.Certificates.shared {
				peers = append(peers, uri("quorumlock://secret/7"))
			}
			if !cfg.Auth.Certificates.shared && tr.cfg.Store != nil {
				require.NoError(t, tr.cfg.Store.AddAddress(t.Context(), 8, "unlisted.test:7000", time.Now()))
				peers = append(peers, host("unlisted.test"))
			}
			for _, peer := range peers {
				for request, want := range map[Kind]Kind{kindQuery: kindQueryResponse, kindBootQuery: kindBootResponse} {
					got, _ := firstAnswer(t, tr, peer, request, frames[request][0])
					require.Equal(t, want, got)
				}
			}
		})
	}
}

// An empty directory that lists only itself must not bootstrap a second cluster.
func TestUnlistedReplicaStillPreventsABootstrap(t *testing.T) {
	ca := newCA(t, "ca")
	var expected atomic.Bool
	tr := listenWith(t, Config{
		Self: Identity{Cluster: "test"}, Auth: Auth{Certificates: holding(t, ca, testca.Hosts("two.test"), ca)},
		HandleQuery:      func(Query) QueryResponse { return QueryResponse{Peers: []string{hosts[2]}} },
		OnMemberExpected: func() { expected.Store(true) },
	})
	for _, cluster := range []string{"other", "test"} {
		h := hello{Identity: Identity{Cluster: cluster, Replica: 1, DiskID: DiskID{1}, Bootstrapped: true}, to: 2}
		firstAnswer(t, tr, holding(t, ca, testca.Hosts("one.test"), ca), kindHello, h.encode())
		require.Equal(t, cluster == "test", expected.Load())
	}
}
