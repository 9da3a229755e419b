package peer

import (
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"time"
)

// limitOfPaths returns the certificate after whose expiry a leaf is no longer trusted. Each path leads from the leaf to a
// root, and is valid until one of its certificates expires. The leaf is trusted while any path is valid.
func limitOfPaths(paths [][]*x509.Certificate) *x509.Certificate {
	var limits []*x509.Certificate
	for _, path := range paths {
		limits = append(limits, slices.MinFunc(path, compareExpiry))
	}
	return slices.MaxFunc(limits, compareExpiry)
}

func compareExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// Validity returns the validity period of the certificate that expires first in the current chain.
func (c *Certificates) Validity() (notBefore, notAfter time.Time) {
	first := c.current.Load().firstToExpire
	return first.NotBefore, first.NotAfter
}

// expiresSoon reports whether at most a tenth is left of the validity period that limits the chain.
func (c *credentials) expiresSoon() bool {
	first := c.firstToExpire
	return time.Until(first.NotAfter) <= first.NotAfter.Sub(first.NotBefore)/10
}

// nameOfFirstToExpire returns how messages name the certificate that limits the chain.
func (c *credentials) nameOfFirstToExpire() string {
	if c.firstToExpire.Equal(c.cert.Leaf) {
		return "the TLS certificate of this replica"
	}
	return fmt.Sprintf("the certificate of the TLS authority %.200q", c.firstToExpire.Subject)
}

// ExpiryProblem says that the current chain expires soon or has expired, or returns "".
func (c *Certificates) ExpiryProblem() string {
	creds := c.current.Load()
	if !creds.expiresSoon() {
		return ""
	}
	end, verb := creds.firstToExpire.NotAfter, "expires"
	if time.Now().After(end) {
		verb = "expired"
	}
	return fmt.Sprintf("%s %s at %s", creds.nameOfFirstToExpire(), verb, end.UTC().Format(time.RFC3339))
}

// warnIfExpiring logs one warning when the current chain is about to expire, and another when it has expired.
func (c *Certificates) warnIfExpiring(logger *slog.Logger) {
	problem, creds := c.ExpiryProblem(), c.current.Load()
	isNew := problem != "" && problem != c.expiryWarned
	c.expiryWarned = problem
	switch end := creds.firstToExpire.NotAfter; {
	case !isNew:
	case time.Now().After(end):
		logger.Warn(creds.nameOfFirstToExpire()+" has expired: peers reject new connections", "until", end)
	default:
		logger.Warn(creds.nameOfFirstToExpire()+" expires soon: peers will reject it after its validity ends", "until", end)
	}
}
