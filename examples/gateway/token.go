package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

// tokenEnv names the variable from which the workers read their bearer token. A replica cannot tell which machine a call
// through the front door comes from, so it needs credentials even on loopback.
const tokenEnv = "GATEWAY_TOKEN"

// lockService serves the clients that send the token.
func lockService(node *quorumlock.Node, token string) http.Handler {
	type headerKey struct{}
	locks := remote.NewHandler(node, remote.HandlerOptions{
		Authorize: func(ctx context.Context, _ remote.Access) error {
			if subtle.ConstantTimeCompare([]byte(ctx.Value(headerKey{}).(string)), []byte("Bearer "+token)) != 1 {
				return errors.New("the token is missing or wrong")
			}
			return nil
		},
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		locks.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), headerKey{}, r.Header.Get("Authorization"))))
	})
}
