package remote

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// Options configure a client. Only Replicas is required. The fields after TLS are those of
// quorumlock.Options, with the same defaults.
type Options struct {
	// Replicas are the URLs of servers with the handler of NewHandler, such as "http://10.0.0.1:7100" or
	// "https://locks.example.com/prefix". Name as many as you can: the client needs one that answers. One is enough if
	// its host name has the addresses of all replicas, as that of a headless Service in Kubernetes. It is looked up for
	// each new link, and its addresses are tried in turn.
	Replicas []string
	// Cluster is the name that the cluster must have (quorumlock.Options.Cluster). Replicas of other clusters are skipped like
	// dead ones. Default: the client belongs to the first cluster that answers, and follows one that takes its place under any
	// name. See docs/SCALING.md#which-cluster-a-client-belongs-to.
	Cluster string
	// TLS is for URLs with https. Default: the authorities of the system, and no client certificate.
	TLS *tls.Config

	// IdentityFile makes the client resumable: if its process ends without Shutdown, the next one with the same file takes
	// over the locks that it held. They get new tokens, except that a shared hold keeps the token of its readers.
	// quorumlock.Node.Resumed has them. Connect creates the file
	// if it is not there, and notes its cluster in a file with the suffix ".cluster". Keep it on a disk that outlives the
	// process, and give each process a file of its own. See docs/SCALING.md#resume-a-client.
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
// last failure. Invalid options are an error matching quorumlock.ErrOptions.
//
// With an identity whose former process still held locks, Connect waits until that process cannot rely on them any more,
// which takes up to their TTL. It does not wait if that process ended with Detach. If ctx ends earlier, the next attempt waits
// anew, and meanwhile nobody else gets the locks.
func Connect(ctx context.Context, o Options) (*quorumlock.Node, error) {
	d := newDialer(o.TLS)
	urls, err := parse(o.Replicas)
	if err != nil {
		return nil, err
	}
	for _, u := range urls {
		d.urls = append(d.urls, u.JoinPath(path))
	}
	slots := newDialer(o.TLS)
	slots.urls = d.urls
	id, err := o.identity()
	if err != nil {
		return nil, err
	}
	node, err := link.Connect(ctx, &quorumlock.Options{Owner: o.Owner, SessionTTL: o.SessionTTL, Logger: o.Logger,
		OnJeopardy: o.OnJeopardy, Quotas: o.Quotas, Tracer: o.Tracer},
		link.Route{Dial: d.dial, DialSlot: slots.dial, Addresses: d.addresses, Cluster: o.Cluster, Identity: id})
	if err != nil {
		if id != nil && id.Release != nil {
			id.Release()
		}
		return nil, err
	}
	return node.(*quorumlock.Node), nil
}

// parse returns the URLs of replicas.
func parse(replicas []string) (urls []*url.URL, err error) {
	if len(replicas) == 0 {
		return nil, fmt.Errorf("%w: Replicas is empty", quorumlock.ErrOptions)
	}
	for _, replica := range replicas {
		u, err := url.Parse(replica)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return nil, fmt.Errorf("%w: Replicas has %q: must be a URL with http or https", quorumlock.ErrOptions, replica)
		}
		if u.Path == "" {
			u.Path = "/" // or a joined path would not begin with it
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// A dialer connects to one replica after the other.
type dialer struct {
	tls    *tls.Config
	urls   []*url.URL
	next   atomic.Uint32
	widest atomic.Uint32 // the most addresses that a host had
	lookup func(ctx context.Context, host string) (addresses []string, err error)
}

func newDialer(conf *tls.Config) *dialer {
	d := &dialer{tls: conf, lookup: net.DefaultResolver.LookupHost}
	d.next.Store(rand.Uint32()) // so that clients spread over the replicas
	return d
}

// addresses returns in how many turns every address is chosen.
func (d *dialer) addresses() int { return len(d.urls) * int(max(d.widest.Load(), 1)) }

// choose returns the next URL, and the next address of its host.
func (d *dialer) choose(ctx context.Context) (to *url.URL, address string, err error) {
	turn, urls := d.next.Add(1), uint32(len(d.urls))
	to = d.urls[turn%urls]
	all, err := d.lookup(ctx, to.Hostname())
	if err != nil || len(all) == 0 {
		return nil, "", fmt.Errorf("%s has no address: %w", to.Redacted(), err)
	}
	d.widest.Store(max(d.widest.Load(), uint32(len(all))))
	slices.Sort(all) // name servers answer in any order
	port := to.Port()
	if port == "" {
		port = to.Scheme
	}
	return to, net.JoinHostPort(all[turn/urls%uint32(len(all))], port), nil
}

// transport returns one for a single link: the next link is not to use a connection that this one has left.
func (d *dialer) transport(address string) *http.Transport {
	t := &http.Transport{
		TLSClientConfig: d.tls,
		Protocols:       new(http.Protocols),
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	t.Protocols.SetHTTP1(true) // a link takes its connection over
	return t
}

func (d *dialer) dial(ctx context.Context) (link.Stream, error) {
	replica, address, err := d.choose(ctx)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, replica.String(), nil)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", protocol)
	answer, err := d.transport(address).RoundTrip(r)
	if errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: is this the port between the replicas (quorumlock.Options.Address)? Clients need that of an HTTP server", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%s at %s: %w", replica.Redacted(), address, err)
	}
	conn, ok := answer.Body.(io.ReadWriteCloser)
	if answer.StatusCode != http.StatusSwitchingProtocols || !ok {
		defer answer.Body.Close()
		said, _ := io.ReadAll(io.LimitReader(answer.Body, 200))
		return nil, fmt.Errorf("%s at %s: %s: %q: the URL must be one at which a replica serves remote.NewHandler",
			replica.Redacted(), address, answer.Status, bytes.TrimSpace(said))
	}
	return newStream(conn, maxAnswer), nil
}
