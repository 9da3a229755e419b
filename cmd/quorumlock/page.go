package main

import (
	"context"
	"encoding/json"
	"errors"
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
	urlVar    = "QUORUMLOCK_URL"
	headerVar = "QUORUMLOCK_HEADER"
	maxAnswer = 256 << 20 // bytes
)

// pages are those of one or several replicas, which are asked in turn.
type pages struct {
	urls    repeated
	headers repeated
	cas     repeated
	cert    string
	key     string
	timeout time.Duration

	client *http.Client // once they are opened
	list   []*url.URL
	header http.Header
	latest int         // which of list get had its last answer from
	stale  atomic.Bool // an answer is what its replica knew before it lost the majority
}

// register adds the flags of whatever looks at pages.
func (p *pages) register(flags *flag.FlagSet) {
	flags.Var(&p.urls, "url", "the `address` of the dashboard; repeat it, or separate several by commas, to try them in turn\n(default: $"+urlVar+")")
	flags.Var(&p.headers, "header", "send this header, such as `\"Authorization: Bearer ...\"`; may be repeated\n(default: $"+headerVar+", one header, hidden from process lists)")
	flags.Var(&p.cas, "cacert", "trust the certificates in this `file` instead of the system's; may be repeated")
	flags.StringVar(&p.cert, "cert", "", "present the client certificate in this `file`")
	flags.StringVar(&p.key, "key", "", "the `file` with the key of -cert")
	flags.DurationVar(&p.timeout, "timeout", 15*time.Second, "wait at most this long for an answer")
}

// open reads what the flags say, once.
func (p *pages) open() (err error) {
	if p.client != nil {
		return nil
	}
	if p.list, err = p.addresses(); err != nil {
		return err
	}
	if env := typed.Value(os.Getenv(headerVar)); len(p.headers) == 0 && env != "" {
		p.headers = []string{env}
	}
	p.header = make(http.Header)
	for _, line := range p.headers {
		key, value, ok := strings.Cut(typed.Value(line), ":")
		if !ok {
			return fmt.Errorf("%w: a header must have the form \"Name: value\"", errUsage) // not shown: it may be a secret
		}
		p.header.Add(strings.TrimSpace(key), strings.TrimSpace(value))
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DialContext = (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 15 * time.Second}).DialContext
	conf, err := p.tls()
	if err != nil {
		return err
	}
	transport.TLSClientConfig = conf
	p.client = &http.Client{Transport: transport}
	return nil
}

// A refusal is an answer of a page that says no: the others would say the same.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// send sends a request to one page, and returns its answer if the page agrees. The body
// of what is returned is to be closed.
func (p *pages) send(ctx context.Context, method string, base *url.URL, path string, q url.Values, contentType string, body io.Reader) (*http.Response, error) {
	at := *base
	at.Path += path
	at.RawQuery = q.Encode()
	r, err := http.NewRequestWithContext(ctx, method, at.String(), body)
	if err != nil {
		return nil, err
	}
	r.Header = p.header.Clone()
	r.Header.Set("Accept", "application/json") // refusals too
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
		// So that whoever refuses need not read a body first that has no end.
		r.Header.Set("Expect", "100-continue")
	}
	answer, err := p.client.Do(r)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode == http.StatusOK || answer.StatusCode == http.StatusAccepted {
		return answer, nil
	}
	defer func() { _ = answer.Body.Close() }()
	var said struct{ Error string }
	_ = json.NewDecoder(io.LimitReader(answer.Body, 64<<10)).Decode(&said) // it may come from someone else
	why := answer.Status
	if said.Error != "" {
		why += ": " + said.Error
	} else if answer.StatusCode == http.StatusNotFound {
		why += ": there is no dashboard at " + base.Redacted()
	}
	err = fmt.Errorf("%s: %s", at.Redacted(), abridge(why))
	if answer.StatusCode < 500 {
		err = refusal{err}
	}
	return nil, err
}

// abridge keeps what someone else says within what fits on a screen.
func abridge(said string) string {
	const most = 2000
	if len(said) <= most {
		return said
	}
	return fmt.Sprintf("%s and %d bytes more", said[:most], len(said)-most)
}

// read reads the JSON of one page.
func (p *pages) read(ctx context.Context, base *url.URL, path string, q url.Values, into any) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	answer, err := p.send(ctx, http.MethodGet, base, path, q, "", nil)
	if err != nil {
		return err
	}
	return p.decode(base, answer, into)
}

func (p *pages) decode(base *url.URL, answer *http.Response, into any) error {
	defer func() { _ = answer.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if err == nil {
		err = json.Unmarshal(typed.Text(body), into)
	}
	if err != nil {
		return fmt.Errorf("%s: not a quorumlock dashboard: %w", base.Redacted(), err)
	}
	return nil
}

// inLine joins errors, of which the first may be nil, as errors.Join does, but in one line.
func inLine(all, err error) error {
	if all == nil {
		return err
	}
	return fmt.Errorf("%w; %w", all, err)
}

// first asks the pages in turn, until one does not fail.
func (p *pages) first(ctx context.Context, ask func(*url.URL) error) error {
	var all error
	for _, u := range p.list {
		err := ask(u)
		if err == nil {
			return nil
		}
		all = inLine(all, err)
		if errors.As(err, new(refusal)) || ctx.Err() != nil {
			break
		}
	}
	return all
}

// hesitation is how long a page may take before the next one is asked beside it.
const hesitation = time.Second

// get reads the JSON of the first page whose replica has a majority. If none has, it is what one of them knew before. The page
// of a process that is stopped keeps nobody waiting for the others. It begins with the one that answered last, or each
// request of a long list would hesitate again.
func (p *pages) get(ctx context.Context, path string, q url.Values, into any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		from int
		body json.RawMessage
		err  error
	}
	answers, next := make(chan answer, len(p.list)), time.After(0)
	var (
		known  json.RawMessage
		enough <-chan time.Time // if there is something to show
		failed error
		latest int // whose answer known is
	)
	for asked, heard := 0, 0; heard < len(p.list); {
		select {
		case <-next:
			if asked == len(p.list) {
				continue
			}
			a := answer{from: (p.latest + asked) % len(p.list)}
			go func() {
				a.err = p.read(ctx, p.list[a.from], path, q, &a.body)
				answers <- a
			}()
			asked, next = asked+1, time.After(hesitation)
		case a := <-answers:
			heard, next = heard+1, time.After(0)
			switch {
			case a.err == nil && (p.stale.Load() || !outdated(a.body)): // one stale page makes the whole list stale
				p.latest = a.from
				return json.Unmarshal(a.body, into)
			case a.err == nil:
				known, enough, latest = a.body, time.After(3*hesitation), a.from
			case errors.As(a.err, new(refusal)):
				return a.err
			default:
				failed = inLine(failed, a.err)
			}
		case <-enough:
			heard = len(p.list)
		}
	}
	if known == nil {
		return failed
	}
	p.latest = latest
	p.stale.Store(true)
	return json.Unmarshal(known, into)
}

// outdated reports whether an answer comes from a replica without a majority, or without an id.
func outdated(body []byte) bool {
	var mark struct {
		Stale   bool
		Health  string
		Replica uint64
	}
	return json.Unmarshal(body, &mark) == nil && (mark.Stale || mark.Health == "no majority" || mark.Health == "starting" && mark.Replica == 0)
}

// self is who asks, if no flag says so: the user and the host. Not every shell sets USER;
// a cron job's and a container's do not.
func self() string {
	name := os.Getenv("USER")
	if name == "" {
		name = "uid " + strconv.Itoa(os.Getuid())
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}
