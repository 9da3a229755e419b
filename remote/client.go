package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
)

// Options configure a client: a node that has no replica and takes locks through one. Only Replicas is required. The
// fields after Identity are those of quorumlock.Options, with the same defaults.
type Options struct {
	// Replicas lists the URLs of servers that run the handler from NewHandler, such as "http://10.0.0.1:7100" or
	// "https://locks.example.com/prefix". List as many as you can: the client needs one that responds. A single URL is
	// enough if its host name resolves to all replicas, as a headless Service in Kubernetes does. The name is resolved
	// for each new link (the client's connection to a replica), and its addresses are tried in turn.
	//
	// An address without a scheme gets https if TLS is set, and http otherwise. An entry may be a comma-separated list.
	// Empty entries are ignored, as are white space and quotes around an entry. A user and password in a URL are sent
	// as basic authentication.
	Replicas []string
	// Cluster, if set, is the name that the cluster must have (quorumlock.Options.Cluster). Replicas of other clusters
	// are skipped as if they were down. By default the client stays with the first cluster that responds, and skips
	// replicas of other clusters. It switches only if a recreated or restored cluster has replaced its own at the
	// addresses in Replicas. If Cluster is empty, the replacement may have any name. See
	// https://github.com/quorumlock/quorumlock/blob/main/docs/CLIENTS.md#which-cluster-a-client-belongs-to.
	Cluster string
	// TLS configures connections to https URLs. Connect does not modify it. Default: the system's root CAs and no
	// client certificate.
	TLS *tls.Config
	// Token returns the bearer token for the Authorization header; it is unrelated to fencing tokens. It is called for
	// each new link, so the token can rotate, and may be called concurrently. It must return when ctx is done. Closing
	// the client from within Token is safe. If it fails, the client retries. Token cannot be combined with credentials
	// in Replicas. See https://github.com/quorumlock/quorumlock/blob/main/docs/CLIENTS.md#passwords-and-tokens.
	Token func(ctx context.Context) (string, error)

	// IdentityFile makes the client resumable: if its process exits without Shutdown, the next process with the same
	// file takes over its locks, and quorumlock.Node.Resumed returns them. They get new fencing tokens, except that a
	// shared hold keeps the token that it shares with the other holders.
	//
	// Connect creates the file if it does not exist, and records the cluster in a second file with the suffix
	// ".cluster". Keep the file on a disk that outlives the process, and give each process its own. A trailing newline
	// or CRLF is ignored. See https://github.com/quorumlock/quorumlock/blob/main/docs/CLIENTS.md#resume-a-client.
	IdentityFile string
	// Identity is an alternative to IdentityFile for applications that store the identity themselves. It must be at
	// least 16 random bytes, and must be kept secret.
	Identity []byte

	Owner      string
	SessionTTL time.Duration
	Logger     *slog.Logger
	OnJeopardy func(s *quorumlock.Session, until time.Time)
	Quotas     []quorumlock.Quota
	Tracer     quorumlock.Tracer
}

// Connect returns a client once a replica has responded. Stop the client with Shutdown, which releases its locks
// immediately, or with Close.
//
// If ctx is done first, the error matches both ctx's error and quorumlock.ErrNoQuorum, and includes the reason for the
// last failure. Invalid options return an error matching quorumlock.ErrOptions. If an address responds with 401 or 403
// and no other address accepts the connection, the error matches quorumlock.ErrDenied.
//
// If the previous process with the same identity still held locks, Connect waits until that process's lease on them has
// run out, which takes up to their TTL. It does not wait if that process called Detach. If ctx is done earlier, the
// next attempt starts the wait over, and the locks are not granted to anyone else in the meantime.
func Connect(ctx context.Context, o Options) (*quorumlock.Node, error) {
	return connectOver(ctx, o, new(net.Dialer).DialContext, quorumlock.Options{})
}

// connectOver is Connect over the network of dial. The client's options start from base, in which tests set a clock.
func connectOver(ctx context.Context, o Options, dial dialFunc, base quorumlock.Options) (*quorumlock.Node, error) {
	urls, err := parseReplicas(o.Replicas, o.TLS)
	if err != nil {
		return nil, err
	}
	for _, u := range urls {
		if u.User != nil && o.Token != nil {
			return nil, fmt.Errorf("%w: Token is set, and Replicas has credentials for %s: use only one", quorumlock.ErrOptions, redactURL(u))
		}
	}
	id, err := o.loadIdentity()
	if err != nil {
		return nil, err
	}
	linkDialer := newDialer(urls, o.TLS, o.Token)
	linkDialer.dialTCP = dial
	base.Owner, base.SessionTTL, base.Logger = o.Owner, o.SessionTTL, o.Logger
	base.OnJeopardy, base.Quotas, base.Tracer = o.OnJeopardy, o.Quotas, o.Tracer
	route := linkDialer.route()
	route.Cluster = o.Cluster
	route.Identity = id
	node, err := door.Connect(ctx, base, route)
	if err != nil && id != nil && id.Release != nil {
		id.Release()
	}
	if denial := linkDialer.denialError(); denial != nil && errors.Is(err, quorumlock.ErrNoQuorum) && ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", denial, ctx.Err()) // ctx ended before every address was tried
	}
	return node, err
}
