package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
)

const (
	heldPrefix = "held/"
	// healingCallLimit is the default session TTL: a call that takes longer has failed.
	healingCallLimit = 10 * time.Second
	// healingPause follows each pair, so that the callers leave processor time to the replicas.
	healingPause = 20 * time.Millisecond

	certificateFile = "tls.crt"
	keyFile         = "tls.key"
)

// openListed opens the replica with Options.Peers, and returns when it votes in every group.
func (m *member) openListed(ctx context.Context, o order, _ map[string]float64) (err error) {
	options := quorumlock.Options{Address: o.Members[o.ID], Peers: slices.Collect(maps.Values(o.Members)), Dir: o.Dir, Cluster: "bench", Groups: o.Groups}
	if o.TLS != "" {
		certificate := filepath.Join(o.TLS, certificateFile)
		options.TLS = &quorumlock.TLSFiles{Cert: certificate, Key: filepath.Join(o.TLS, keyFile), CA: certificate}
	}
	if m.node, err = quorumlock.Open(options); err != nil {
		return err
	}
	return m.node.Ready(ctx)
}

// voters asks the cluster how many vote, and how many of them are not among its founders.
func (m *member) voters(ctx context.Context, _ order, values map[string]float64) error {
	members, err := m.node.Admin().Members(ctx)
	for _, x := range members {
		if x.Voting {
			values["voters"]++
		}
		if x.Voting && x.ID > replicas {
			values["new_voters"]++
		}
	}
	return err
}

// A steadyLoad holds locks and makes calls, from one order to another.
type steadyLoad struct {
	node    *quorumlock.Node
	ended   atomic.Bool
	callers sync.WaitGroup

	mu            sync.Mutex
	holds         []*quorumlock.Hold
	calls, failed int
	longest       time.Duration
}

// beginLoad returns when the locks are held. The calls go on until endLoad.
func (m *member) beginLoad(ctx context.Context, o order, _ map[string]float64) error {
	l := &steadyLoad{node: m.node}
	m.load = l
	if err := fill(ctx, func(int) acquirer { return l }, heldPrefix+o.Name, 0, o.Locks); err != nil {
		return err
	}
	for i := range o.Callers {
		l.callers.Go(func() { l.pairs(ctx, o.Name+lockName(healingJob, i)) })
	}
	return nil
}

// Acquire takes a lock and keeps its hold.
func (l *steadyLoad) Acquire(ctx context.Context, name string, opts ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	h, err := l.node.Acquire(ctx, name, opts...)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.holds = append(l.holds, h)
	}
	return h, err
}

// pairs repeats no call: every error counts, even one that is retryable.
func (l *steadyLoad) pairs(ctx context.Context, name string) {
	for ctx.Err() == nil {
		var h *quorumlock.Hold
		if l.call(ctx, func(ctx context.Context) (err error) {
			h, err = l.node.Acquire(ctx, name)
			return err
		}) {
			l.call(ctx, h.Release)
		}
		if l.ended.Load() {
			return
		}
		wait(ctx, healingPause)
	}
}

func (l *steadyLoad) call(ctx context.Context, do func(context.Context) error) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, healingCallLimit)
	defer cancel()
	began := time.Now()
	err := do(ctx)
	took := time.Since(began)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls++
	l.longest = max(l.longest, took)
	if err != nil {
		l.failed++
	}
	return err == nil
}

// endLoad waits for the calls in progress. The locks stay held.
func (m *member) endLoad(_ context.Context, _ order, values map[string]float64) error {
	l := m.load
	if l == nil {
		return errors.New("there is no load")
	}
	l.ended.Store(true)
	l.callers.Wait()
	values["calls"], values["failed_calls"], values["longest_call_ms"] = float64(l.calls), float64(l.failed), ms(l.longest)
	values["held"], values["locks_lost"] = float64(len(l.holds)), 0
	for _, h := range l.holds {
		if h.Err() != nil {
			values["locks_lost"]++
		}
	}
	return nil
}

// countHeld counts the locks of beginLoad that this replica lists.
func (m *member) countHeld(ctx context.Context, _ order, values map[string]float64) error {
	values["held"] = 0
	for info, err := range m.node.List(ctx, heldPrefix) {
		if err != nil {
			return err
		}
		values["held"] += float64(len(info.Holders))
	}
	return nil
}

// writeCertificate writes one for the loopback address, which all replicas share. It is its own authority.
func writeCertificate(dir string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "bench"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	certificate, err1 := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err2 := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(err1, err2, os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	write := func(name, kind string, der []byte) error {
		return os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
	}
	return errors.Join(write(certificateFile, "CERTIFICATE", certificate), write(keyFile, "PRIVATE KEY", private))
}
