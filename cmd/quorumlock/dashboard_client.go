package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/typed"
)

const (
	urlVar          = "QUORUMLOCK_URL"
	headerVar       = "QUORUMLOCK_HEADER"
	maxResponseSize = 256 << 20 // bytes
)

// dial connects to a dashboard. Tests replace it with a simulated network.
var dial = (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 15 * time.Second}).DialContext

// A dashboardClient is an HTTP client for the dashboards of one or more replicas, with failover between them.
type dashboardClient struct {
	// These fields are set by flags.
	urls    stringList
	headers stringList
	caFiles stringList
	cert    string
	key     string
	timeout time.Duration

	client    *http.Client // nil until init is called
	endpoints []*url.URL
	header    http.Header
	lastUsed  int         // index of the endpoint that served the last get
	stale     atomic.Bool // a response came from a replica without a quorum, and may be out of date
}

// addFlags registers the flags that configure the client.
func (dc *dashboardClient) addFlags(flags *flag.FlagSet) {
	flags.Var(&dc.urls, "url", "the `address` of the dashboard; repeat it, or separate several by commas, to try them in turn\n(default: $"+urlVar+")")
	flags.Var(&dc.headers, "header", "send this header, such as `\"Authorization: Bearer ...\"`; may be repeated\n(default: $"+headerVar+", one header, hidden from process lists)")
	flags.Var(&dc.caFiles, "cacert", "trust the certificates in this `file` instead of the system's; may be repeated")
	flags.StringVar(&dc.cert, "cert", "", "present the client certificate in this `file`")
	flags.StringVar(&dc.key, "key", "", "the `file` with the key of -cert")
	flags.DurationVar(&dc.timeout, "timeout", 15*time.Second, "wait at most this long for an answer")
}

// init sets up the client from the flags and the environment. After it has succeeded, further calls do nothing.
func (dc *dashboardClient) init() (err error) {
	if dc.client != nil {
		return nil
	}
	if dc.endpoints, err = dc.parseEndpoints(); err != nil {
		return err
	}
	// Headers are typed by hand, so strip stray white space and quotes.
	if env := typed.Value(os.Getenv(headerVar)); len(dc.headers) == 0 && env != "" {
		dc.headers = []string{env}
	}
	dc.header = make(http.Header)
	for _, line := range dc.headers {
		key, value, ok := strings.Cut(typed.Value(line), ":")
		if !ok {
			return fmt.Errorf("%w: -header and QUORUMLOCK_HEADER must have the form \"Name: value\"", errUsage) // omit the value, which may be a secret
		}
		dc.header.Add(strings.TrimSpace(key), strings.TrimSpace(value))
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DialContext = dial
	conf, err := dc.tlsConfig()
	if err != nil {
		return err
	}
	transport.TLSClientConfig = conf
	dc.client = &http.Client{Transport: transport}
	return nil
}

// send sends a request to one dashboard, and returns the response if its status is 200 or 202. The caller must close
// the response body.
func (dc *dashboardClient) send(ctx context.Context, method string, base *url.URL, path string, q url.Values, contentType string, body io.Reader) (*http.Response, error) {
	target := *base
	target.Path += path
	target.RawQuery = q.Encode()
	r, err := http.NewRequestWithContext(ctx, method, target.String(), body)
	if err != nil {
		return nil, err
	}
	r.Header = dc.header.Clone()
	r.Header.Set("Accept", "application/json") // also applies to error responses
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
		// Let a server or proxy reject the request without first reading a body that may never end.
		r.Header.Set("Expect", "100-continue")
	}
	resp, err := dc.client.Do(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusAccepted {
		return resp, nil
	}
	defer func() { _ = resp.Body.Close() }()
	return nil, dc.explainResponse(ctx, base, path, &target, resp)
}

// truncate shortens text from a server so that it fits on a screen.
func truncate(text string) string {
	const maxLen = 2000
	if len(text) <= maxLen {
		return text
	}
	return fmt.Sprintf("%s and %d bytes more", text[:maxLen], len(text)-maxLen)
}

// getFrom fetches JSON from one dashboard and decodes it.
func (dc *dashboardClient) getFrom(ctx context.Context, base *url.URL, path string, q url.Values, into any) error {
	return dc.call(ctx, http.MethodGet, base, path, q, "" /* contentType */, nil /* body */, into)
}

// call is send with a timeout, and decodes the response.
func (dc *dashboardClient) call(ctx context.Context, method string, base *url.URL, path string, q url.Values, contentType string, request io.Reader, into any) error {
	ctx, cancel := context.WithTimeout(ctx, dc.timeout)
	defer cancel()
	resp, err := dc.send(ctx, method, base, path, q, contentType, request)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil {
		return fmt.Errorf("%s: %w", base.Redacted(), err)
	}
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("%s: %w: %w%s", base.Redacted(), errNoDashboard, err, urlAdvice)
	}
	return nil
}

// joinErrors is like errors.Join, but keeps the message on one line. The first error may be nil.
func joinErrors(all, err error) error {
	if all == nil {
		return err
	}
	return fmt.Errorf("%w; %w", all, err)
}

// tryEach calls try for each endpoint in order, until a call succeeds or returns a permanentError, or ctx is done. If
// no call succeeds, it returns all their errors.
func (dc *dashboardClient) tryEach(ctx context.Context, try func(*url.URL) error) error {
	var errs error
	for _, u := range dc.endpoints {
		err := try(u)
		if err == nil {
			return nil
		}
		errs = joinErrors(errs, err)
		if isPermanent(err) || ctx.Err() != nil {
			break
		}
	}
	return errs
}

// hedgeDelay is how long get waits for a dashboard before it also tries the next one.
const hedgeDelay = time.Second

// get fetches JSON from the first dashboard whose replica has a quorum. If none has, it falls back to a stale response
// and sets dc.stale. Requests are hedged, so a frozen process does not block the command. get starts with the endpoint
// that served the previous call, since otherwise every request of a paginated list would wait hedgeDelay again.
func (dc *dashboardClient) get(ctx context.Context, path string, q url.Values, into any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		from int
		body json.RawMessage
		err  error
	}
	results, next := make(chan result, len(dc.endpoints)), time.After(0)
	var (
		staleBody    json.RawMessage
		staleTimeout <-chan time.Time // limits the wait for a fresh response once there is a stale one
		errs         error
		staleFrom    int // index of the endpoint that sent staleBody
	)
	for sent, received := 0, 0; received < len(dc.endpoints); {
		select {
		case <-next:
			if sent == len(dc.endpoints) {
				continue
			}
			res := result{from: (dc.lastUsed + sent) % len(dc.endpoints)}
			go func() {
				res.err = dc.getFrom(ctx, dc.endpoints[res.from], path, q, &res.body)
				results <- res
			}()
			sent, next = sent+1, time.After(hedgeDelay)
		case res := <-results:
			received, next = received+1, time.After(0)
			switch {
			case res.err == nil && (dc.stale.Load() || !isStale(res.body)): // once part of a paginated list is stale, accept stale parts
				dc.lastUsed = res.from
				return json.Unmarshal(res.body, into)
			case res.err == nil:
				staleBody, staleTimeout, staleFrom = res.body, time.After(3*hedgeDelay), res.from
			case isPermanent(res.err):
				return res.err
			default:
				errs = joinErrors(errs, res.err)
			}
		case <-staleTimeout:
			received = len(dc.endpoints)
		}
	}
	if staleBody == nil {
		return errs
	}
	dc.lastUsed = staleFrom
	dc.stale.Store(true)
	return json.Unmarshal(staleBody, into)
}

// isStale reports whether a response comes from a replica that has no quorum, or no replica ID yet.
func isStale(body []byte) bool {
	var fields struct {
		Stale   bool
		Health  string
		Replica uint64
	}
	return json.Unmarshal(body, &fields) == nil && (fields.Stale || fields.Health == "no majority" || fields.Health == "starting" && fields.Replica == 0)
}

// defaultActor returns "user@host", the default name of the operator. It falls back to the UID because USER is not
// always set, for example in cron jobs and containers.
func defaultActor() string {
	name := cmp.Or(os.Getenv("USER"), "uid "+strconv.Itoa(os.Getuid()))
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}
