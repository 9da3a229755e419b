package peer

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// TLSFiles holds the paths of a replica's PEM files.
type TLSFiles struct {
	Cert string // this replica's certificate, followed by any intermediates
	Key  string // private key of the certificate
	CA   string // CAs that may sign the certificates of peers
}

// Certificates holds the credentials loaded from TLSFiles. The files are polled, and new connections use the latest
// valid contents.
type Certificates struct {
	files    TLSFiles
	identity Identity // the replica that the certificate must identify, unless shared is set
	shared   bool     // the certificates of all peers share a name instead

	current   atomic.Pointer[credentials]
	reloadErr atomic.Pointer[string] // why the files have been unusable for two polls, or nil

	// Only the watch goroutine uses these fields.
	lastErr      string // why the last reload failed, or ""
	expiryWarned string // the ExpiryProblem that was logged, or ""
}

// credentials are the parsed contents of the files at one point in time.
type credentials struct {
	source pemContents
	cert   tls.Certificate
	roots  *x509.CertPool

	// firstToExpire is the certificate that limits the chain: the leaf, an intermediate or the root.
	firstToExpire *x509.Certificate
}

type pemContents struct{ cert, key, ca string }

// LoadCertificates reads and validates the files. The certificate must contain either a URI with self.Cluster and
// self.Replica, or the host of self.Address (see verifyCertIdentity). The error lists every problem found.
func LoadCertificates(files TLSFiles, self Identity) (*Certificates, error) {
	return loadCertificates(&Certificates{files: files, identity: self})
}

// LoadSharedCertificates is LoadCertificates for identical instances, whose certificates share a name (see
// verifySharedName).
func LoadSharedCertificates(files TLSFiles) (*Certificates, error) {
	return loadCertificates(&Certificates{files: files, shared: true})
}

func loadCertificates(c *Certificates) (*Certificates, error) {
	files := c.files
	pems, err := files.read()
	if err != nil {
		return nil, err
	}
	creds, err := c.parse(pems)
	if err != nil {
		return nil, err
	}
	c.current.Store(creds)
	return c, nil
}

func (f TLSFiles) read() (c pemContents, err error) {
	var errs []error
	for _, file := range []struct {
		field, name string
		to          *string
	}{{"Cert", f.Cert, &c.cert}, {"Key", f.Key, &c.key}, {"CA", f.CA, &c.ca}} {
		if file.name == "" {
			errs = append(errs, fmt.Errorf("TLS.%s is empty: must be the path of a PEM file", file.field))
			continue
		}
		raw, err := typed.ReadPEMFile(file.name)
		if err != nil {
			errs = append(errs, fmt.Errorf("TLS.%s: %w", file.field, err))
		}
		*file.to = string(raw)
	}
	return c, errors.Join(errs...)
}

// parse parses and validates the PEM contents. It accepts only credentials that peers with the same CAs will accept
// too. An early error is better than a replica that every peer rejects.
func (c *Certificates) parse(pems pemContents) (*credentials, error) {
	// Package typed cleans up text that a person typed. typed.PEM converts a file to UTF-8 without byte-order marks.
	own, ownErr := tls.X509KeyPair(typed.PEM([]byte(pems.cert)), typed.PEM([]byte(pems.key)))
	if ownErr != nil {
		ownErr = fmt.Errorf("TLS.Cert %q with TLS.Key %q: %w", c.files.Cert, c.files.Key, ownErr)
	}
	roots, err := parseCAs(typed.PEM([]byte(pems.ca)))
	if err != nil {
		err = fmt.Errorf("TLS.CA %q: %w", c.files.CA, err)
	}
	if err := errors.Join(ownErr, err); err != nil {
		return nil, err
	}
	creds := &credentials{source: pems, cert: own, roots: roots}
	if err := c.check(creds); err != nil {
		return nil, fmt.Errorf("TLS.Cert %q: %w", c.files.Cert, err)
	}
	if err := creds.checkUsable(); err != nil {
		return nil, fmt.Errorf("TLS.Cert %q: %w", c.files.Cert, err)
	}
	return creds, nil
}

// checkUsable returns an error if no peer could connect with the certificate.
func (creds *credentials) checkUsable() error {
	trial := new(Certificates)
	trial.current.Store(creds)
	if err := (Auth{Certificates: trial}).handshakeWithSelf(); err != nil {
		return fmt.Errorf("TLS 1.3 and this program's cryptographic policy must allow its key. A handshake with itself has failed: %w", err)
	}
	return nil
}

// check validates the process's own chain, and sets creds.firstToExpire.
func (c *Certificates) check(creds *credentials) error {
	var chain []*x509.Certificate
	for _, der := range creds.cert.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		chain = append(chain, cert)
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		paths, err := creds.pathsToRoots(chain, use)
		if err != nil {
			return fmt.Errorf("it must be for server and client authentication, and signed by an authority in TLS.CA %q: %w", c.files.CA, err)
		}
		if limit := limitOfPaths(paths); creds.firstToExpire == nil || compareExpiry(limit, creds.firstToExpire) < 0 {
			creds.firstToExpire = limit
		}
	}
	if c.shared {
		if len(serviceNames(creds.cert.Leaf)) == 0 {
			return errors.New("it has no subject alternative name: it must be for the name under which the instances are discovered")
		}
		return nil
	}
	var addrs []string
	if c.identity.Address != "" {
		addrs = append(addrs, c.identity.Address)
	}
	return verifyCertIdentity(creds.cert.Leaf, c.identity.Cluster, c.identity.Replica, addrs)
}

func parseCAs(raw []byte) (*x509.CertPool, error) {
	pool, found := x509.NewCertPool(), 0
	for raw = bytes.TrimSpace(raw); len(raw) > 0; {
		var block *pem.Block
		if block, raw = pem.Decode(raw); block == nil {
			break // trailing text after the last block
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		found++
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", found, err)
		}
		pool.AddCert(cert)
	}
	if found == 0 {
		return nil, errors.New("it holds no certificate in PEM")
	}
	return pool, nil
}

// verify checks that chain leads to a trusted CA.
func (c *credentials) verify(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	_, err := c.pathsToRoots(chain, use)
	return err
}

// pathsToRoots returns the valid paths from the leaf of chain to a trusted CA, or an error if there is none. Its error
// messages omit the current time, so that repeated errors can be deduplicated.
func (c *credentials) pathsToRoots(chain []*x509.Certificate, use x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("there is no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	paths, err := chain[0].Verify(x509.VerifyOptions{Roots: c.roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{use}})
	if invalid := (x509.CertificateInvalidError{}); errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		expired := invalid.Cert
		return nil, fmt.Errorf("the certificate of %q is valid only from %s to %s", expired.Subject, expired.NotBefore.UTC().Format(time.RFC3339), expired.NotAfter.UTC().Format(time.RFC3339))
	}
	return paths, err
}

// NamesReplica reports whether the current certificate names a replica ID. A replacement replica, which has a new ID,
// cannot use such a certificate.
func (c *Certificates) NamesReplica() bool {
	return !c.shared && namesReplica(c.current.Load().cert.Leaf, c.identity.Cluster)
}

// UsesCert reports whether cert, in PEM, is the current certificate.
func (c *Certificates) UsesCert(cert []byte) bool {
	return c.current.Load().source.cert == string(cert)
}

// reloadInterval is how often the files are polled.
const reloadInterval = 500 * time.Millisecond

// watch polls the files until stop is closed.
func (c *Certificates) watch(stop <-chan struct{}, logger *slog.Logger) {
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
			c.reload(logger)
		}
	}
}

// reload loads the files if they have changed, and keeps the previous credentials if the new ones are invalid. An error
// is logged only when it occurs twice in a row, because the files may not all be replaced at once.
func (c *Certificates) reload(logger *slog.Logger) {
	creds := c.current.Load()
	pems, err := c.files.read()
	if err == nil && pems != creds.source {
		var next *credentials
		if next, err = c.parse(pems); err == nil {
			creds = next
			c.current.Store(creds)
			logger.Info("new TLS files are in use", "until", creds.firstToExpire.NotAfter)
		}
	}
	switch {
	case err == nil:
		c.lastErr = ""
		c.reloadErr.Store(nil)
	case err.Error() != c.lastErr:
		c.lastErr = err.Error()
		c.reloadErr.Store(nil)
	case c.reloadErr.Load() == nil:
		oneLine := strings.ReplaceAll(c.lastErr, "\n", "; ")
		c.reloadErr.Store(&oneLine)
		logger.Warn("the TLS files cannot be used, the previous ones stay in use", "err", oneLine)
	}
	c.warnIfExpiring(logger)
}

// ReloadProblem says why the present contents of the files cannot be used, or returns "".
func (c *Certificates) ReloadProblem() string {
	if text := c.reloadErr.Load(); text != nil {
		return printable.Escape(*text)
	}
	return ""
}
