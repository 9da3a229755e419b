package main

// The API since afb84e41. Earlier releases are built without this file.

import (
	"net/http"
	"net/http/httptest"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func init() {
	useSecrets = func(options *quorumlock.Options, auth protocol.Auth) {
		options.Secrets, options.AllowPlaintext = auth.Secrets, auth.AllowPlaintext
	}
}

func (d *Driver) PeerAuthentication(_ protocol.None, mode *string) error {
	*mode = d.node.Status().PeerAuthentication
	return nil
}

func (d *Driver) Leads(_ protocol.None, leads *bool) error {
	s := d.node.Status()
	*leads = s.Groups[0].Leader == s.ReplicaID
	return nil
}

// Probe returns the body of a failed app.Ready, or "" if it passes.
func (d *Driver) Probe(_ protocol.None, failure *string) error {
	w := httptest.NewRecorder()
	app.Ready(d.node).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/ready", nil))
	if w.Code != http.StatusOK {
		*failure = w.Body.String()
	}
	return nil
}
