package main

// The API since afb84e41. Earlier releases are built without this file.

import (
	"io"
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
	server := httptest.NewServer(app.Ready(d.node)) // only a local caller gets the cause
	defer server.Close()
	response, err := server.Client().Get(server.URL)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		*failure = string(body)
	}
	return err
}
