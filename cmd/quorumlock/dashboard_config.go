package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// parseEndpoints returns the dashboard URLs from the -url flags or, if there are none, from the environment. Package
// typed cleans up input that a person has typed or edited.
func (dc *dashboardClient) parseEndpoints() (list []*url.URL, err error) {
	given := dc.urls
	if strings.Join(given, "") == "" {
		given = []string{os.Getenv(urlVar)}
	}
	scheme := "http"
	if strings.Join(dc.caFiles, "") != "" || dc.cert != "" { // certificate flags imply TLS
		scheme = "https"
	}
	for _, s := range splitAddresses(given) {
		u, err := typed.URL(s, scheme) // scheme is the default
		if err != nil {
			return nil, fmt.Errorf("%w: %w, like http://host:8080/quorumlock/", errUsage, err)
		}
		u.Path = strings.TrimSuffix(u.Path, "/") + "/"
		u.RawQuery, u.Fragment = "", ""
		list = append(list, u)
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("%w: no dashboard address: use -url, or set %s", errUsage, urlVar)
	}
	return list, nil
}

// splitAddresses splits lists of URLs into entries at commas and newlines, and then each entry into words at white
// space. An entry is not split if it looks like one URL with a space in its path: its first word has a slash, and some
// later word has no colon, which any URL or host:port would have. Without this rule, the rest of the path would be
// mistaken for a host, which would then receive the credentials.
func splitAddresses(lists []string) (all []string) {
	for _, list := range lists {
		// Package typed cleans up text that a person typed. Here it strips enclosing brackets, quotes and white space.
		bare := typed.Value(typed.UnwrapList(list))
		for entry := range strings.FieldsFuncSeq(bare, func(r rune) bool { return r == ',' || r == '\n' }) {
			words := typed.List(entry) // splits at white space
			if len(words) > 1 && slices.ContainsFunc(words[1:], func(w string) bool { return !strings.Contains(w, ":") }) && strings.Contains(words[0], "/") {
				words = []string{entry}
			}
			all = append(all, words...)
		}
	}
	return all
}

// tlsConfig builds the TLS configuration from the -cacert, -cert and -key flags.
func (dc *dashboardClient) tlsConfig() (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	for _, name := range dc.caFiles {
		if name == "" {
			continue
		}
		pem, err := typed.ReadPEMFile(name)
		if err != nil {
			return nil, fmt.Errorf("-cacert: %w", err)
		}
		conf.RootCAs = cmp.Or(conf.RootCAs, x509.NewCertPool())
		if !conf.RootCAs.AppendCertsFromPEM(typed.PEM(pem)) { // PEM converts to UTF-8 without byte-order marks
			return nil, fmt.Errorf("%s contains no certificate", name)
		}
	}
	if dc.cert == "" && dc.key == "" {
		return conf, nil
	}
	if dc.cert == "" || dc.key == "" {
		return nil, errors.New("a client certificate needs both -cert and -key")
	}
	cert, err := typed.ReadPEMFile(dc.cert)
	if err != nil {
		return nil, fmt.Errorf("-cert: %w", err)
	}
	key, err := typed.ReadPEMFile(dc.key)
	if err != nil {
		return nil, fmt.Errorf("-key: %w", err)
	}
	pair, err := tls.X509KeyPair(typed.PEM(cert), typed.PEM(key))
	conf.Certificates = []tls.Certificate{pair}
	return conf, err
}
