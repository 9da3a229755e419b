package remote

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// A dialer connects to one replica after the other. Each dialer has a random order of its own, so the clients of a replica that
// ends spread over all others. It keeps that order: link.Route wants every address in any run of addresses() dials.
type dialer struct {
	urls   []*url.URL
	order  maphash.Seed // of the addresses of one host
	tls    *tls.Config
	token  func(ctx context.Context) (string, error) // may be nil
	lookup func(ctx context.Context, host string) (addresses []string, err error)

	mu       sync.Mutex
	turns    uint64
	widest   int   // the most addresses that a host had
	failures int   // since the last link
	denial   error // the latest of them that was a 401 or 403
}

func newDialer(urls []*url.URL, conf *tls.Config, token func(context.Context) (string, error)) *dialer {
	d := &dialer{order: maphash.MakeSeed(), tls: conf, token: token, lookup: net.DefaultResolver.LookupHost, widest: 1}
	for _, i := range rand.Perm(len(urls)) {
		d.urls = append(d.urls, urls[i].JoinPath(path))
	}
	return d
}

// addresses returns in how many turns every address is chosen.
func (d *dialer) addresses() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.urls) * d.widest
}

// rewind has the next dial go where the last one went, if there was one.
func (d *dialer) rewind() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.turns = max(d.turns, 1) - 1
}

// choose returns the next URL, and the next address of its host.
func (d *dialer) choose(ctx context.Context) (to *url.URL, address string, err error) {
	d.mu.Lock()
	turn, urls := d.turns, uint64(len(d.urls))
	d.turns++
	d.mu.Unlock()
	to = d.urls[turn%urls]
	all, err := d.lookup(ctx, to.Hostname())
	if err != nil || len(all) == 0 {
		return nil, "", fmt.Errorf("%s has no address: %w", public(to), err)
	}
	d.mu.Lock()
	d.widest = max(d.widest, len(all))
	d.mu.Unlock()
	// Name servers answer in any order.
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(maphash.String(d.order, a), maphash.String(d.order, b)) })
	return to, addressAt(to, all[turn/urls%uint64(len(all))]), nil
}

// transport returns one for a single link: the next link is not to use a connection that this one has left.
func (d *dialer) transport(address string) *http.Transport {
	t := &http.Transport{
		TLSClientConfig: cloneTLS(d.tls),
		Protocols:       new(http.Protocols),
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	t.Protocols.SetHTTP1(true) // a link takes its connection over
	if conf := t.TLSClientConfig; conf != nil {
		conf.NextProtos = slices.DeleteFunc(conf.NextProtos, func(p string) bool { return p == "h2" })
	}
	return t
}

// dial is a link.Dial. Connect gives up at ErrDenied, so a denial matches that only once every address has had its turn: one of them
// may be of another cluster, or not know a new token yet.
func (d *dialer) dial(ctx context.Context) (link.Stream, error) {
	stream, err := d.upgrade(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.failures, d.denial = 0, nil
		return stream, nil
	}
	d.failures++
	if errors.Is(err, quorumlock.ErrDenied) {
		d.denial, err = err, errors.New(err.Error())
	}
	if d.denial != nil && d.failures >= len(d.urls)*d.widest {
		return nil, d.denial
	}
	return nil, err
}

// denied returns the latest 401 or 403 since the last link, or nil.
func (d *dialer) denied() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.denial
}

// upgrade asks the next address for a link.
func (d *dialer) upgrade(ctx context.Context) (link.Stream, error) {
	replica, address, err := d.choose(ctx)
	if err != nil {
		return nil, err
	}
	r := (&http.Request{Method: http.MethodGet, URL: replica, Header: http.Header{"Connection": {"Upgrade"}, "Upgrade": {protocol}}}).WithContext(ctx)
	if err := d.authenticate(r); err != nil {
		return nil, err
	}
	var socket net.Conn
	r = r.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) { socket = c.Conn }}))
	transport := d.transport(address)
	defer transport.CloseIdleConnections() // that of a refusal, or of a TLS handshake that is still under way
	answer, err := transport.RoundTrip(r)
	if errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: is this the port between the replicas (quorumlock.Options.Address)? Clients need that of an HTTP server", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%s at %s: %w", public(replica), address, err)
	}
	conn, ok := answer.Body.(io.ReadWriteCloser)
	if answer.StatusCode != http.StatusSwitchingProtocols || !ok {
		defer answer.Body.Close()
		return nil, fmt.Errorf("%s at %s: %w", public(replica), address, linkRefusal(r, answer))
	}
	s := newStream(conn, maxAnswer)
	s.socket = socketOf(socket)
	return s, nil
}

func (d *dialer) authenticate(r *http.Request) error {
	if d.token == nil {
		setBasicAuth(r)
		return nil
	}
	token, err := d.fetchToken(r.Context())
	if err != nil {
		return fmt.Errorf("remote: Token: %w", err)
	}
	if token = typed.Value(token); token == "" { // one from a file ends in a newline
		return errors.New("remote: Token returned an empty token")
	}
	r.Header.Set("Authorization", "Bearer "+token)
	return nil
}

// fetchToken calls Token in a goroutine that the node does not wait for, so that Token may close the node.
func (d *dialer) fetchToken(ctx context.Context) (string, error) {
	var token string
	done := make(chan error, 1)
	go func() {
		var err error
		token, err = d.token(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return token, err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// linkRefusal returns the error for an answer that is no link.
func linkRefusal(r *http.Request, answer *http.Response) error {
	said := fmt.Sprint(answer.StatusCode, " ", http.StatusText(answer.StatusCode))
	if r.Header.Get("Authorization") == "" { // else the body may repeat the credentials
		body, _ := io.ReadAll(io.LimitReader(answer.Body, 200))
		said = fmt.Sprintf("%s: %q", said, bytes.TrimSpace(body))
	}
	if answer.StatusCode == http.StatusUnauthorized || answer.StatusCode == http.StatusForbidden {
		return fmt.Errorf("%w: %s: check the password, token or certificate", quorumlock.ErrDenied, said)
	}
	return fmt.Errorf("%s: the URL must be one at which a replica serves remote.NewHandler", said)
}
