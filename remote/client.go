package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// Options configure a client. Only Replicas is required. The fields after Identity are those of
// quorumlock.Options, with the same defaults.
type Options struct {
	// Replicas are the URLs of servers with the handler of NewHandler, such as "http://10.0.0.1:7100" or
	// "https://locks.example.com/prefix". Name as many as you can: the client needs one that answers. One is enough if
	// its host name has the addresses of all replicas, as that of a headless Service in Kubernetes. It is looked up for
	// each new link, and its addresses are tried in turn.
	//
	// An address without a scheme gets https if TLS is set, and http otherwise. An entry may be a list with commas. Empty
	// entries, and white space and quotes around one, are ignored. A user and password in a URL are sent as basic authentication.
	Replicas []string
	// Cluster is the name that the cluster must have (quorumlock.Options.Cluster). Replicas of other clusters are skipped like
	// dead ones. Default: the client belongs to the first cluster that answers, and follows one that takes its place under any
	// name. See docs/CLIENTS.md#which-cluster-a-client-belongs-to.
	Cluster string
	// TLS is for URLs with https. Default: the authorities of the system, and no client certificate. It is not changed.
	TLS *tls.Config
	// Token returns the bearer token for the Authorization header. It is called for each new link, from several goroutines at
	// once, so the token can rotate. It must return when ctx ends, and may close the client. After an error the client tries
	// again. It excludes credentials in Replicas. See docs/CLIENTS.md#passwords-and-tokens.
	Token func(ctx context.Context) (string, error)

	// IdentityFile makes the client resumable: if its process ends without Shutdown, the next one with the same file takes
	// over the locks that it held. They get new tokens, except that a shared hold keeps the token of its readers.
	// quorumlock.Node.Resumed has them. Connect creates the file
	// if it is not there, and notes its cluster in a file with the suffix ".cluster". Keep it on a disk that outlives the
	// process, and give each process a file of its own. A final newline or CRLF does not count. See docs/CLIENTS.md#resume-a-client.
	IdentityFile string
	// Identity does the same for applications that store it themselves: at least 16 random bytes, which are a secret.
	Identity []byte

	Owner      string
	SessionTTL time.Duration
	Logger     *slog.Logger
	OnJeopardy func(s *quorumlock.Session, until time.Time)
	Quotas     []quorumlock.Quota
	Tracer     quorumlock.Tracer
}

// Connect returns a client once a replica has answered. End it with Shutdown, which frees its locks at once,
// or Close.
//
// If ctx ends first, the error matches ctx's error and quorumlock.ErrNoQuorum, and has the reason of the
// last failure. Invalid options are an error matching quorumlock.ErrOptions. If an address answers 401 or 403 and no
// other one takes the link, the error matches quorumlock.ErrDenied.
//
// With an identity whose former process still held locks, Connect waits until that process cannot rely on them any more,
// which takes up to their TTL. It does not wait if that process ended with Detach. If ctx ends earlier, the next attempt waits
// anew, and meanwhile nobody else gets the locks.
func Connect(ctx context.Context, o Options) (*quorumlock.Node, error) {
	urls, err := parse(o.Replicas, o.TLS)
	if err != nil {
		return nil, err
	}
	for _, u := range urls {
		if u.User != nil && o.Token != nil {
			return nil, fmt.Errorf("%w: Token is set, and Replicas has credentials for %s: use only one", quorumlock.ErrOptions, public(u))
		}
	}
	id, err := o.identity()
	if err != nil {
		return nil, err
	}
	links, slots := newDialer(urls, o.TLS, o.Token), newDialer(urls, o.TLS, o.Token)
	node, err := id.connect(ctx, func(id *link.Identity) (*quorumlock.Node, error) {
		links.rewind()
		node, err := link.Connect(ctx, &quorumlock.Options{Owner: o.Owner, SessionTTL: o.SessionTTL, Logger: o.Logger,
			OnJeopardy: o.OnJeopardy, Quotas: o.Quotas, Tracer: o.Tracer},
			link.Route{Dial: links.dial, DialSlot: slots.dial, Addresses: links.addresses, Cluster: o.Cluster, Identity: id})
		if err != nil {
			return nil, err
		}
		return node.(*quorumlock.Node), nil
	})
	if denial := links.denied(); denial != nil && errors.Is(err, quorumlock.ErrNoQuorum) && ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", denial, ctx.Err()) // ctx ended before every address was tried
	}
	return node, err
}
