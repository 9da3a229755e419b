package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

func secretsNamed(t testing.TB, names ...string) (all []Secret) {
	t.Helper()
	for _, name := range names {
		s, err := DeriveSecret(strings.Repeat(name, 32))
		require.NoError(t, err)
		all = append(all, s)
	}
	return all
}

// All releases must derive the same values. These were computed with OpenSSL.
func TestDerivationIsStable(t *testing.T) {
	s := secretsNamed(t, "a")[0]
	require.Equal(t, "quorumlock-secret-5c2a879564e1173a", s.protocol)
	require.Equal(t, "d7969b5ec8077b4ca9fbf16476148b72cd22ed6479edfa63364c93103900cdc2", hex.EncodeToString(s.cert.PrivateKey.(ed25519.PrivateKey).Seed()))
}

// Each pair of configurations connects, or both ends name the same cause.
func TestWhoConnects(t *testing.T) {
	const plaintext, secured = Mismatch(-1), Mismatch(0)
	reversed := map[Mismatch]Mismatch{
		SecretsOnlyHere: SecretsOnlyThere, SecretsOnlyThere: SecretsOnlyHere, TLSOnlyHere: TLSOnlyThere, TLSOnlyThere: TLSOnlyHere,
		SecretsDiffer: SecretsDiffer, plaintext: plaintext,
	}
	// A configuration lists secrets by letter, "cert" for certificates, and "plain" for AllowPlaintext.
	for _, c := range []struct {
		one, two string
		want     Mismatch // as the first sees it
	}{
		{"", "", plaintext},
		{"a plain", "", plaintext},
		{"cert plain", "", plaintext},
		{"a plain", "a plain", secured},
		{"a plain", "a", secured},
		{"cert plain", "cert", secured},
		{"a", "a", secured},
		{"a b", "a", secured},
		{"a b", "b", secured},
		{"a b", "b a", secured},
		{"a b", "c b", secured},
		{"a cert", "a", secured},
		{"a cert", "cert", secured},
		{"a cert", "b cert", secured},
		{"a", "", SecretsOnlyHere},
		{"cert", "", TLSOnlyHere},
		{"a", "b", SecretsDiffer},
		{"a b", "c d", SecretsDiffer},
		{"a plain", "b plain", SecretsDiffer},
		{"a cert", "b", SecretsDiffer},
		{"cert", "a", SecretsOnlyThere},
		{"cert plain", "a plain", SecretsOnlyThere},
	} {
		t.Run(fmt.Sprintf("%s with %s", c.one, c.two), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, ca := simnet.New(simnet.Config{}), newCA(t, "ca")
				logs, logger := newWarnings()
				start := func(id uint64, config string) *node {
					s := setup{host: network.NewHost(""), id: Identity{Replica: id}, told: hosts, logger: logger}
					for _, word := range strings.Fields(config) {
						switch word {
						case "plain":
							s.allowPlaintext = true
						case "cert":
							s.tls = holding(t, ca, testca.Hosts(hostOf(hosts[id])), ca)
						default:
							s.secrets = append(s.secrets, secretsNamed(t, word)...)
						}
					}
					n := s.start(t)
					n.addr = net.JoinHostPort(s.host.IP().String(), "7000")
					return n
				}
				one, two := start(1, c.one), start(2, c.two)
				check := func(from, to *node, want Mismatch) {
					conn, err := from.dial(t, to.cfg.Self.Replica, to)
					synctest.Wait()
					if want == plaintext || want == secured {
						require.NoError(t, err)
						_, usesTLS := conn.conn.(*tls.Conn)
						require.Equal(t, want == secured, usesTLS)
						require.NoError(t, conn.Send(kindTest, []byte("hi")))
						require.Contains(t, receive(t, to.got), "hi")
						require.Empty(t, logs.String(), "a correct update must cause no warning")
						return
					}
					require.True(t, IsRejected(err), err)
					require.Empty(t, to.book.Addresses(), "a refused dialer changes nothing")
					require.NotZero(t, to.InboundMismatch(from.addr))
					if want == SecretsOnlyHere && to.cfg.Auth.usesTLS() { // the alert does not say that the other end has only certificates
						want = SecretsDiffer
					}
					require.Equal(t, want, MismatchOf(err), err)
				}
				check(one, two, c.want)
				check(two, one, reversed[c.want])
			})
		})
	}
}

// A broken connection looks like a replica of an earlier release without TLS.
func TestABrokenConnectionDoesNotJoinDifferentSecrets(t *testing.T) {
	other := setup{id: Identity{Replica: 2}, secrets: secretsNamed(t, "b"), allowPlaintext: true}.start(t)
	var dials atomic.Int32
	breakEveryOther := func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil && dials.Add(1)%2 == 1 {
			conn = deafConn{conn}
		}
		return conn, err
	}
	dialer := setup{id: Identity{Replica: 1}, secrets: secretsNamed(t, "a"), allowPlaintext: true, dial: breakEveryOther}.start(t)
	_, err := dialer.dial(t, 2, other)
	require.Error(t, err)
	require.EqualValues(t, 2, dials.Load(), "it must have tried plaintext")
	require.Empty(t, other.book.Addresses())

	_, err = other.checkInstanceHello(deafConn{}, dialer.encodeInstanceHello())
	require.ErrorIs(t, err, errNeedlessPlaintext)
}

// The ID of a secret travels in clear, so anyone may know it.
func TestTheIDOfASecretProvesNothing(t *testing.T) {
	genuine := secretsNamed(t, "a")[0]
	otherKey := secretsNamed(t, "b")[0]
	otherKey.protocol, otherKey.issuer = genuine.protocol, nil
	otherKey.cert.Leaf.RawIssuer = genuine.cert.Leaf.RawIssuer // so that a dialer presents it
	copiedCert := genuine
	copiedCert.cert.PrivateKey = otherKey.cert.PrivateKey
	for name, forged := range map[string]Secret{"another key": otherKey, "the certificate without its key": copiedCert} {
		t.Run(name, func(t *testing.T) {
			forged.key = genuine.key // the impostor accepts the member
			member := setup{id: Identity{Replica: 1}, secrets: []Secret{genuine}}.start(t)
			impostor := setup{id: Identity{Replica: 2}, secrets: []Secret{forged}}.start(t)
			_, err := member.dial(t, 2, impostor)
			require.ErrorIs(t, err, errTLSAuth)
			_, err = impostor.dial(t, 1, member)
			require.ErrorIs(t, err, errTLSAuth)
			require.Empty(t, member.book.Addresses())
			require.Empty(t, impostor.book.Addresses())
		})
	}
}

// Whatever a process without the secret sends, the answer does not depend on the cluster, and has no certificate.
func TestAStrangerLearnsNothing(t *testing.T) {
	small := setup{id: Identity{Cluster: "a", Replica: 1}, secrets: secretsNamed(t, "a")}.start(t)
	large := setup{id: Identity{Cluster: "payments", Replica: 4711, Members: []uint64{1, 4711}}, secrets: secretsNamed(t, "b")}.start(t)
	frame := func(kind Kind, payload []byte) func(net.Conn) {
		return func(c net.Conn) { require.NoError(t, writeFrame(c, kind, payload, new([]byte))) }
	}
	offer := func(protocols ...string) func(net.Conn) {
		return func(c net.Conn) {
			require.Error(t, tls.Client(deafConn{c}, &tls.Config{InsecureSkipVerify: true, NextProtos: protocols}).Handshake())
		}
	}
	h := hello{Identity: Identity{Cluster: "payments", Replica: 1, DiskID: DiskID{1}}, to: 4711}
	for name, send := range map[string]func(net.Conn){
		"hello":                    frame(kindHello, h.encode()),
		"query":                    frame(kindQuery, []byte("{}")),
		"boot query":               frame(kindBootQuery, large.encodeBootQuery(4711)),
		"instance hello":           frame(kindInstanceHello, large.encodeInstanceHello()),
		"TLS without ALPN":         offer(),
		"TLS with certificates":    offer(alpnProtocol),
		"TLS with another secret":  offer(secretsNamed(t, "c")[0].protocol, alpnOrPlaintext),
		"TLS with the bare prefix": offer(alpnSecretPrefix),
	} {
		answerOf := func(n *node) []byte {
			c, err := net.Dial("tcp", n.addr)
			require.NoError(t, err)
			defer func() { _ = c.Close() }()
			send(c)
			answer, err := io.ReadAll(c)
			require.NoError(t, err, name)
			require.Empty(t, n.book.Addresses(), name)
			return answer
		}
		answer := answerOf(large)
		require.NotEmpty(t, answer, name)
		require.Equal(t, answerOf(small), answer, name)
	}
}

// A deafConn leaves the answer unread.
type deafConn struct{ net.Conn }

func (deafConn) Read([]byte) (int, error) { return 0, io.EOF }
