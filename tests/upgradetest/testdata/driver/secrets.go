package main

// The API since afb84e41. Earlier releases are built without this file.

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func init() {
	useSecrets = func(options *quorumlock.Options, auth protocol.Auth) {
		options.Secrets, options.AllowPlaintext = auth.Secrets, auth.AllowPlaintext
	}
}
