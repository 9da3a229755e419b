package link

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"strings"
)

// The operations that Caller.Authorize decides on. Package remote documents these verbs.
const (
	VerbConnect  = "connect"
	VerbAcquire  = "acquire"
	VerbDescribe = "describe"
	VerbList     = "list"
	VerbClaim    = "claim"  // claim a tick (one scheduled run) of a job
	VerbManage   = "manage" // ask a lock's holders to yield it, change its number of permits, or forget a job
)

// A Caller describes a client to the server that it is connected to: its identity, limits and permissions.
type Caller struct {
	Name string // name in the client's certificate; "" without one
	Host string // host that the client connected from
	// Replica is true if the caller is itself a replica. Replicas are clients of each other in the fast tier (the
	// "fast/" locks, each of which one replica grants from its memory).
	Replica bool
	// Instance is true if the caller is an instance of this cluster (Options.Discover), and so takes part in a founding.
	Instance bool
	// MaxClients is the serving replica's limit on all its connected clients. It is passed along with each caller.
	MaxClients int
	Quotas     any // a []quorumlock.Quota, shared by all clients of one tenant; the method Guest returns the tenant's key
	// Authorize decides whether the caller may perform an operation. It is application code and may be slow, so it must
	// be called with no lock held. nil allows everything.
	Authorize func(ctx context.Context, verb, name string) error
}

// Guest returns the caller's tenant key: its certificate name, or its host if it has none. Despite the method's name,
// every caller has such a key, authenticated or not. All clients with the same key form a tenant, and share its limits.
func (c *Caller) Guest() string { return cmp.Or(c.Name, "at "+c.Host) }

// May calls Authorize. It returns nil if Authorize is not set.
func (c *Caller) May(ctx context.Context, verb, name string) error {
	if c.Authorize == nil {
		return nil
	}
	return c.Authorize(ctx, verb, name)
}

// NameOf returns the name of the client at the other end of a TLS connection: NAME, if its certificate was verified and
// has the URI quorumlock://CLUSTER/client/NAME. It returns "" if there is no such URI, and an error if the certificate
// has two different names.
func NameOf(cluster string, conn *tls.ConnectionState) (name string, err error) {
	if conn == nil || len(conn.VerifiedChains) == 0 {
		return "", nil
	}
	for _, u := range conn.VerifiedChains[0][0].URIs {
		candidate, ok := strings.CutPrefix(u.Path, "/client/")
		if !ok || candidate == "" || u.Scheme != "quorumlock" || u.Host != cluster {
			continue
		}
		if name != "" && name != candidate {
			return "", fmt.Errorf("the certificate is for two clients, %q and %q", name, candidate)
		}
		name = candidate
	}
	return name, nil
}
