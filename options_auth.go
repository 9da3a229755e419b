package quorumlock

import (
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/secrets"
)

// Format prints o as package fmt prints any struct, but with *** in place of each secret. Programs often log their
// configuration. Package fmt cannot call this method for an unexported field, so do not print a struct that has Options
// in such a field.
func (o Options) Format(f fmt.State, verb rune) {
	if len(o.Secrets) > 0 {
		o.Secrets = slices.Repeat([]string{"***"}, len(o.Secrets))
	}
	o.auth = peer.Auth{}
	type withMethods = Options
	type Options withMethods // has no Format to call again, and the same name for %#v
	_, _ = fmt.Fprintf(f, fmt.FormatString(f, verb), Options(o))
}

// loadAuth sets o.auth from Secrets, TLS and AllowPlaintext, and reports what is wrong with them.
func (o *Options) loadAuth(errorf func(string, ...any)) {
	hasCredentials := len(o.Secrets) > 0 || o.TLS != nil
	o.auth = peer.Auth{
		Secrets:        o.deriveSecrets(errorf),
		AllowPlaintext: hasCredentials && o.AllowPlaintext,
		OnlyLoopback:   !hasCredentials && !o.AllowPlaintext,
	}
	o.Secrets = nil // the node needs only the derived keys
	if err := o.loadTLS(); err != nil {
		errorf("%w", err)
	}
}

// checkPeerPort reports the first address that needs credentials which the process lacks. With Discover, the instance also
// checks each answer. Address counts even if Listen is loopback, because a proxy then forwards the other machines' connections.
func (o *Options) checkPeerPort(errorf func(string, ...any)) {
	for _, option := range []struct {
		name      string
		addresses []string
	}{
		{"Address", []string{o.Address}}, {"Listen", []string{o.Listen}}, {"in Peers,", o.Peers},
		{"in Members,", slices.Sorted(maps.Values(o.Members))}, {"in Contacts,", slices.Sorted(maps.Values(o.Contacts))},
	} {
		for _, address := range option.addresses {
			if err := o.auth.CheckAddress(address); err != nil && address != "" {
				errorf("%s %w", option.name, err)
				return
			}
		}
	}
}

func (o *Options) deriveSecrets(errorf func(string, ...any)) (derived []peer.Secret) {
	for i, text := range o.Secrets {
		parsed, err := secrets.Parse(text)
		if err != nil {
			errorf("Secrets[%d] %w", i, err)
		}
		for _, secret := range parsed {
			s, err := peer.DeriveSecret(secret)
			if err != nil {
				errorf("Secrets[%d]: %w", i, err)
			}
			derived = append(derived, s)
		}
	}
	if len(derived) > secrets.Max {
		errorf("Secrets has %d secrets: the limit is %d", len(derived), secrets.Max)
	}
	return derived
}

// loadTLS loads the files named by o.TLS and checks them against this replica's identity, so that Open fails early on a
// certificate that the other replicas would reject.
func (o *Options) loadTLS() (err error) {
	if o.TLS == nil {
		return nil
	}
	files := *o.TLS
	o.TLS = &files // the caller may modify the original
	if o.Discover != nil {
		o.auth.Certificates, err = peer.LoadSharedCertificates(peer.TLSFiles(files))
		return err
	}
	identity := peer.Identity{Cluster: o.Cluster, Replica: o.ReplicaID, Address: o.Address}
	if o.Join && len(o.Peers) == 0 {
		identity.Address = "" // a joining replica's address is not in any replica's Members
	}
	o.auth.Certificates, err = peer.LoadCertificates(peer.TLSFiles(files), identity)
	return err
}

func (o *Options) warnOfPlaintext() {
	if o.auth.AllowPlaintext {
		o.Logger.Warn(health.PlaintextWarning)
	}
}
