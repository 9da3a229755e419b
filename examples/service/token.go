package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"log/slog"
	"net"
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/remote"
)

// A bearerToken is the value of OPERATOR_TOKEN. It opens the dashboard and the lock service to other machines, and allows the
// dashboard's actions. An application asks its own access control instead.
type bearerToken string

// check returns an error unless the request has the token. No request has an empty token.
func (t bearerToken) check(r *http.Request) error {
	if t == "" {
		return errors.New("the service was started without OPERATOR_TOKEN")
	}
	if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+t)) != 1 {
		return errors.New(`the token is missing or wrong: send the header "Authorization: Bearer $OPERATOR_TOKEN"`)
	}
	return nil
}

// authorize is the dashboard's Authorize.
func (t bearerToken) authorize(r *http.Request, a dashboard.Action) error {
	err := t.check(r)
	if err == nil && a.Kind != dashboard.Read {
		slog.Info("operator", "action", string(a.Kind), "replica", a.Replica, "dead", a.Dead, "address", a.Address,
			"name", a.Name, "by", a.By, "reason", a.Reason)
	}
	return err
}

// listen opens the port of the lock service. It fails if every client would be refused, so that an update without the
// token stops at its first process.
func (t bearerToken) listen(address string) (net.Listener, error) {
	resolved, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, err
	}
	if t == "" && !resolved.IP.IsLoopback() {
		return nil, errors.New("CLIENTS is open to other machines, so it needs OPERATOR_TOKEN")
	}
	return net.Listen("tcp", resolved.String())
}

// lockService serves the clients that have the token. Without a token, it serves only this machine.
func (t bearerToken) lockService(node *quorumlock.Node) http.Handler {
	if t == "" {
		return remote.NewHandler(node, remote.HandlerOptions{})
	}
	type requestKey struct{}
	locks := remote.NewHandler(node, remote.HandlerOptions{
		Authorize: func(ctx context.Context, _ remote.Access) error {
			return t.check(ctx.Value(requestKey{}).(*http.Request))
		},
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		locks.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), requestKey{}, r)))
	})
}
