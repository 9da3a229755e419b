package dashboard

import (
	"bytes"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

// Options configure the dashboard. The zero value shows everything and allows no changes.
type Options struct {
	// Title is shown at the top of each page. Default: quorumlock.
	Title string
	// Authorize decides whether a client may perform an action. An error refuses it with
	// status 403, and the client sees the error's text. It runs once before each action,
	// after all other checks. If it is nil, no client may change anything.
	Authorize func(*http.Request, Action) error
	// User returns the name of a request's user. The victim of an action sees it, and it
	// distinguishes clients. Default: users type their name with an action, and IP
	// addresses distinguish clients.
	User func(*http.Request) string
	// AllowedHosts are the host names, without a port, that requests may have in addition
	// to IP addresses, localhost and the hosts of the voting replicas. Requests for other
	// hosts are refused with status 421, which prevents DNS rebinding. "*" allows all, for
	// use behind a server that checks the host.
	AllowedHosts []string
	// MaxWatchers is the maximum number of open pages with live changes. Further ones are
	// refused with status 503. One client can have at most a quarter of them, and gets
	// status 429 beyond that. Default: 64.
	MaxWatchers int
	// MaxHolds is the maximum number of locks that clients outside this process, such as
	// "quorumlock run", may hold or wait for through this dashboard at once. Further ones
	// are refused with status 503. Authorize must allow each. Default: 0.
	MaxHolds int
	// ChangeMembers allows clients such as "quorumlock members add" to add, remove and
	// replace replicas, if Authorize agrees. Default: false.
	ChangeMembers bool
}

const (
	readTimeout   = 10 * time.Second // of a page
	healthTimeout = 2 * time.Second  // within which a majority must answer
	maxWalks      = 2                // over all locks, at once
	maxWatchers   = 64
)

//go:embed static
var static embed.FS

// A handler serves the dashboard of one node.
type handler struct {
	node        *quorumlock.Node
	opts        Options
	cross       *http.CrossOriginProtection
	walks       chan struct{} // one place for each walk under way
	past        *past
	contention  contention
	trail       trail
	watchers    places
	servers     sync.Map      // by each *http.Server, the context that ends with it
	clients     places        // that hold a lock through this page
	interval    time.Duration // between two batches of live changes
	patience    time.Duration // for a majority to answer, before a backup
	bodyTimeout time.Duration // for a client to send all of a request, or what it begins with
}

// New returns the handler of a node's dashboard. Mount it with http.StripPrefix, as in the
// package's example. It need not be closed: what it remembers of the cluster ends with the node.
// Streams of live changes end when the node is closed, or the server shuts down.
func New(node *quorumlock.Node, opts Options) http.Handler { return newHandler(node, opts) }

func newHandler(node *quorumlock.Node, opts Options) *handler {
	if node == nil {
		panic("dashboard: nil node")
	}
	if opts.Title == "" {
		opts.Title = "quorumlock"
	}
	if opts.MaxWatchers <= 0 {
		opts.MaxWatchers = maxWatchers
	}
	return &handler{
		node: node, opts: opts, cross: http.NewCrossOriginProtection(), past: remember(node),
		walks: make(chan struct{}, maxWalks), interval: flushInterval, patience: readTimeout, bodyTimeout: requestTimeout,
	}
}

// A page makes what one page shows: the same value is rendered as HTML or as JSON.
type page struct {
	template string
	title    string
	make     func(*handler, context.Context, *http.Request) (any, error)
}

var pages = map[string]page{
	"cluster":   {"cluster", "Cluster", (*handler).overview},
	"locks":     {"locks", "Locks", (*handler).locks},
	"lock":      {"lock", "Lock", (*handler).lock},
	"sessions":  {"sessions", "Sessions", (*handler).sessions},
	"clients":   {"clients", "Clients", (*handler).clientList},
	"session":   {"session", "Session", (*handler).session},
	"busiest":   {"busiest", "Busiest", (*handler).busiest},
	"elections": {"elections", "Elections", (*handler).elections},
	"jobs":      {"jobs", "Jobs", (*handler).jobs},
	"live":      {"live", "Live", (*handler).live},
}

// ServeHTTP finds the page, and sets what holds for all of them.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	secure(w.Header())
	if r.Body != nil && r.Body != http.NoBody {
		boundBody(w, h.bodyTimeout)
	}
	name := strings.TrimPrefix(r.URL.Path, "/")
	name, wantsJSON := strings.CutSuffix(name, ".json")
	if name == "" {
		name = "cluster"
	}
	if !wantsJSON {
		accept := r.Header.Get("Accept")
		wantsJSON = strings.Contains(accept, "application/json") && !strings.Contains(accept, "text/html")
	}
	reply := &reply{h: h, w: w, r: r, json: wantsJSON, at: name}
	if !h.hostAllowed(r.Host) {
		reply.fail(&failure{http.StatusMisdirectedRequest, fmt.Sprintf("The host %.64q is not allowed. "+
			"To allow it, add it to dashboard.Options.AllowedHosts.", r.Host)})
		return
	}
	if kind, ok := kinds[name]; ok {
		if reply.allows(http.MethodPost) {
			h.act(reply, kind)
		}
		return
	}
	p, isPage := pages[name]
	switch {
	case name == "hold":
		if reply.allows(http.MethodPost) {
			h.hold(reply)
		}
	case !isPage && name != "events" && !isFile(name):
		reply.fail(&failure{http.StatusNotFound, "Page not found."})
	case !reply.allows(http.MethodGet, http.MethodHead):
	case !isFile(name) && !needsNoID[name] && lacksID(h.node.Status()):
		reply.fail(&failure{http.StatusServiceUnavailable, "This replica has no id yet: " + h.node.Status().Health.Summary + "."})
	case name == "events":
		h.events(reply)
	case isPage:
		h.servePage(reply, p)
	default:
		h.file(w, r, name)
	}
}

// needsNoID are the pages that have something to show before an empty directory has its id.
var needsNoID = map[string]bool{"cluster": true, "busiest": true}

func (h *handler) servePage(reply *reply, p page) {
	s := h.node.Status()
	ctx, cancel := context.WithTimeout(reply.r.Context(), readTimeout)
	defer cancel()
	if reply.stale = s.Health.Level == quorumlock.HealthNoMajority && !lacksID(s); reply.stale {
		ctx = context.WithValue(quorumlock.AllowStale(ctx), staleKey{}, true)
	}
	data, err := p.make(h, ctx, reply.r)
	if err != nil {
		reply.fail(err)
		return
	}
	reply.page(http.StatusOK, p, data)
}

type staleKey struct{}

// stale reports whether a page shows what this replica saw last, since no majority answers.
func stale(ctx context.Context) bool { return ctx.Value(staleKey{}) != nil }

// secure sets the headers of all answers. Scripts and styles come from this handler
// alone, none stand in the page.
func secure(header http.Header) {
	header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "+
		"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("X-Frame-Options", "DENY")
	// Not "no-referrer": browsers then send "Origin: null" with forms.
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
	header.Add("Vary", "Accept")
}

func isFile(name string) bool {
	_, err := static.ReadFile("static/" + name)
	return err == nil
}

func (h *handler) file(w http.ResponseWriter, r *http.Request, name string) {
	w.Header().Set("Cache-Control", "no-cache") // ask each time: a new version has new files
	w.Header().Set("ETag", fileTag)
	body, _ := static.ReadFile("static/" + name)
	http.ServeContent(w, r, path.Base(name), time.Time{}, bytes.NewReader(body))
}

// A failure is an answer that is not the page asked for.
type failure struct {
	status int
	text   string
}

func (f *failure) Error() string { return f.text }

func badRequest(format string, args ...any) error {
	return &failure{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// statusOf returns the HTTP status of an error.
func statusOf(err error) int {
	var f *failure
	switch {
	case errors.As(err, &f):
		return f.status
	case errors.Is(err, quorumlock.ErrInvalid), errors.Is(err, quorumlock.ErrNotMember),
		errors.Is(err, quorumlock.ErrMember):
		return http.StatusBadRequest
	case errors.Is(err, quorumlock.ErrNotHeld), errors.Is(err, quorumlock.ErrTransfer), errors.Is(err, quorumlock.ErrLastVoter),
		errors.Is(err, quorumlock.ErrMajority), errors.Is(err, quorumlock.ErrReplicaAlive):
		return http.StatusConflict
	case errors.Is(err, quorumlock.ErrNotReplica):
		return http.StatusNotImplemented
	default:
		return http.StatusServiceUnavailable
	}
}

// A reply writes one answer, as HTML or as JSON.
type reply struct {
	h    *handler
	w    http.ResponseWriter
	r    *http.Request
	json bool
	at   string // which page

	stale bool // it may show what is out of date
}

// allows refuses other methods.
func (p *reply) allows(methods ...string) bool {
	for _, m := range methods {
		if p.r.Method == m {
			return true
		}
	}
	p.w.Header().Set("Allow", strings.Join(methods, ", "))
	p.fail(&failure{http.StatusMethodNotAllowed, "The method must be " + strings.Join(methods, " or ") + "."})
	return false
}

func (p *reply) fail(err error) {
	status := statusOf(err)
	text := err.Error()
	if errors.Is(err, quorumlock.ErrNoQuorum) {
		text = "No quorum: a majority of the replicas did not respond in time (" + text + ")."
	}
	p.page(status, page{template: "error", title: http.StatusText(status)}, failed{Error: text})
}

type failed struct {
	Error string `json:"error"`
}

func (p *reply) page(status int, which page, data any) {
	var body bytes.Buffer
	contentType := "text/html; charset=utf-8"
	var err error
	if p.json {
		contentType = "application/json"
		encoder := json.NewEncoder(&body)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(data)
	} else {
		err = p.render(&body, which, data)
	}
	if err != nil {
		http.Error(p.w, "The page could not be rendered: "+err.Error(), http.StatusInternalServerError)
		return
	}
	p.w.Header().Set("Content-Type", contentType)
	p.w.WriteHeader(status)
	// The browser may have gone: there is nobody to tell.
	_, _ = p.w.Write(body.Bytes())
}
