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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/origin"
)

// Options configure the dashboard. The zero value shows everything to callers on this machine, and allows no changes.
type Options struct {
	// Title is shown at the top of each page. Default: quorumlock.
	Title string
	// Authorize decides whether a client may perform an action. An error rejects the action with status 403, and the
	// client sees the error's text. Authorize runs once before each change, after all other checks. It is also asked
	// about [Read], for each request of a reader on another machine or behind a proxy. If it is nil, no client may change
	// anything, and only clients on this machine may read. The node's logger gets a warning for each action that is
	// allowed, other than Read.
	Authorize func(*http.Request, Action) error
	// User returns the name of a request's user. The name is reported to the lock holders that an action affects, and
	// identifies the client for per-client limits. Default: users type their name with each action, and clients are
	// identified by IP address.
	User func(*http.Request) string
	// AllowedHosts are the host names, without a port, that a request's Host header may have in addition to IP
	// addresses, localhost and the hosts of the voting replicas. Requests for other hosts are refused with status 421,
	// which prevents DNS rebinding. "*" allows all, for use behind a server that checks the host.
	AllowedHosts []string
	// MaxWatchers is the maximum number of open streams of live lock changes. Each browser tab that shows the Live page
	// uses one. Further ones are refused with status 503. One client can have at most a quarter of them, and gets
	// status 429 beyond that. Default: 64.
	MaxWatchers int
	// MaxHolds is the maximum number of locks that clients outside this process, such as
	// "quorumlock run", may hold or wait for through this dashboard at once. Further ones
	// are refused with status 503. Authorize must allow each. Default: 0.
	MaxHolds int
	// ChangeMembers allows HTTP clients such as "quorumlock members add" to add, remove and replace replicas, if
	// Authorize agrees. Default: false.
	ChangeMembers bool
}

const (
	pageLoadTimeout      = 10 * time.Second // bounds the reads for one page
	overviewQueryTimeout = 2 * time.Second  // bounds each of the overview page's two waits: for the cluster's state and for the lock scan
	maxScans             = 2                // concurrent scans of all locks
	defaultMaxWatchers   = 64               // default of Options.MaxWatchers
)

//go:embed static
var static embed.FS

// A handler serves the dashboard of one node.
type handler struct {
	node           *quorumlock.Node
	opts           Options
	crossOrigin    *http.CrossOriginProtection
	scanSem        chan struct{} // semaphore for scans of all locks
	history        *history
	surveys        surveyCache
	cursors        cursorCache
	lastSpreadScan atomic.Pointer[spreadScan]
	streamLimiter  requestLimiter // open event streams
	servers        sync.Map       // maps each *http.Server to a context that is canceled at its shutdown
	holdLimiter    requestLimiter // requests that hold or wait for a lock
	flushInterval  time.Duration  // time between two batches of live events
	quorumTimeout  time.Duration  // bounds the quorum check before a backup
	bodyTimeout    time.Duration  // bounds reading a request body; for a streaming request that holds a lock, only its first line
}

// New returns the handler of a node's dashboard. Mount it with http.StripPrefix, as in the package's example. The
// handler needs no closing: it stops recording history when the node closes. Streams of live changes end when the node
// is closed or the server shuts down.
func New(node *quorumlock.Node, opts Options) http.Handler { return newHandler(node, opts) }

func newHandler(node *quorumlock.Node, opts Options) *handler {
	if node == nil {
		panic("dashboard: nil node")
	}
	if opts.Title == "" {
		opts.Title = "quorumlock"
	}
	if opts.MaxWatchers <= 0 {
		opts.MaxWatchers = defaultMaxWatchers
	}
	return &handler{
		node: node, opts: opts, crossOrigin: http.NewCrossOriginProtection(), history: startHistory(node),
		scanSem: make(chan struct{}, maxScans), flushInterval: flushInterval, quorumTimeout: pageLoadTimeout, bodyTimeout: requestTimeout,
	}
}

// A page describes one page of the dashboard. load returns its data, which is rendered as either HTML or JSON.
type page struct {
	template string
	title    string
	load     func(*handler, context.Context, *http.Request) (any, error)
}

var pages = map[string]page{
	"cluster":   {"cluster", "Cluster", (*handler).loadOverview},
	"locks":     {"locks", "Locks", (*handler).loadLocks},
	"lock":      {"lock", "Lock", (*handler).loadLock},
	"sessions":  {"sessions", "Sessions", (*handler).loadSessions},
	"clients":   {"clients", "Clients", (*handler).loadClients},
	"session":   {"session", "Session", (*handler).loadSession},
	"busiest":   {"busiest", "Busiest", (*handler).loadBusiest},
	"elections": {"elections", "Elections", (*handler).loadElections},
	"election":  {"election", "Election", (*handler).loadElection},
	"failing":   {"failing", "Failing", (*handler).loadFailing},
	"job":       {"job", "Job", (*handler).loadJob},
	"jobs":      {"jobs", "Jobs", (*handler).loadJobs},
	"live":      {"live", "Live", (*handler).loadLiveEventsPage},
}

// ServeHTTP sets the security headers, checks the host and routes the request.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setSecurityHeaders(w.Header())
	if r.Body != nil && r.Body != http.NoBody {
		setBodyDeadline(w, h.bodyTimeout)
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
	resp := &responder{h: h, w: w, r: r, wantsJSON: wantsJSON, pageName: name, mayRead: origin.IsLocal(r)}
	if err := h.route(resp, name); err != nil {
		resp.writeError(err)
	}
}

// route serves a request, or returns the error to respond with.
func (h *handler) route(resp *responder, name string) error {
	kind, isAction := actionKinds[name]
	p, isPage := pages[name]
	methods := []string{http.MethodGet, http.MethodHead}
	if !resp.mayRead && h.opts.Authorize == nil {
		return &httpError{http.StatusForbidden, "This dashboard serves only callers that connect to localhost, without a proxy. " +
			"In Kubernetes, use kubectl port-forward. " +
			"To admit others, the application must set Authorize in dashboard.Options, and allow dashboard.Read."}
	}
	if !h.hostAllowed(resp.r.Host) {
		return &httpError{http.StatusMisdirectedRequest, fmt.Sprintf("The host %.64q is not allowed. "+
			"To allow it, add it to dashboard.Options.AllowedHosts.", resp.r.Host)}
	}
	// A program's action returns no page, so it needs only its own permission.
	if isProgramAction := name == "hold" || isAction && mediaType(resp.r) == "application/json"; isProgramAction {
		resp.wantsJSON = true
	} else if !resp.mayRead {
		if err := h.authorizeRead(resp.r); err != nil {
			return err
		}
		resp.mayRead = true
	}
	switch {
	case isAction || name == "hold":
		methods = []string{http.MethodPost}
	case !isPage && name != "events" && !isStaticFile(name):
		return &httpError{http.StatusNotFound, "Page not found."}
	}
	switch {
	case !slices.Contains(methods, resp.r.Method):
		resp.w.Header().Set("Allow", strings.Join(methods, ", "))
		return &httpError{http.StatusMethodNotAllowed, "The method must be " + strings.Join(methods, " or ") + "."}
	case isAction:
		return h.serveAction(resp, kind)
	case name == "hold":
		h.serveHold(resp)
	case isStaticFile(name):
		h.serveStatic(resp.w, resp.r, name)
	case !pagesServedBeforeID[name] && lacksID(h.node.Status()):
		return &httpError{http.StatusServiceUnavailable, "This process has no id yet: " + h.node.Status().Health.Summary + "."}
	case isPage:
		return h.servePage(resp, p)
	default:
		return h.serveEvents(resp)
	}
	return nil
}

// pagesServedBeforeID lists the pages that work before a replica with an empty data directory has been assigned its ID.
var pagesServedBeforeID = map[string]bool{"cluster": true, "busiest": true}

// status also reports whether the node is an instance in a grace period, during which its client has no link.
func (h *handler) status() (s quorumlock.Status, inGrace bool) {
	s, report := door.Diagnose(h.node)
	return s, report.Cause == health.GracePeriod && h.deployment() == raft.WithDiscover
}

func (h *handler) servePage(resp *responder, p page) error {
	ctx, cancel := context.WithTimeout(resp.r.Context(), pageLoadTimeout)
	defer cancel()
	data, err := h.loadPage(ctx, resp, p)
	if resp.stale && !isOutage(h.status()) { // the page would call the cluster healthy above the rows of the outage
		resp.stale = false
		data, err = h.loadPage(ctx, resp, p)
	}
	if err != nil {
		return err
	}
	resp.writePage(http.StatusOK, p, data)
	return nil
}

// isOutage reports whether a read would wait in vain for a quorum.
func isOutage(s quorumlock.Status, inGrace bool) bool {
	return (s.Health.Level == quorumlock.HealthNoMajority || inGrace) && !lacksID(s)
}

// loadPage returns the data of a page. In an outage that is the last known state, and loadPage sets resp.stale.
func (h *handler) loadPage(ctx context.Context, resp *responder, p page) (any, error) {
	switch s, inGrace := h.status(); {
	case !isOutage(s, inGrace):
	case hasReplica(s):
		resp.stale, ctx = true, context.WithValue(quorumlock.AllowStale(ctx), staleKey{}, true)
	case !pagesServedBeforeID[resp.pageName] && resp.pageName != "live": // the read would only wait for its timeout
		if inGrace {
			return nil, &httpError{http.StatusServiceUnavailable, "Nothing to show yet: " + s.Health.Summary + "."}
		}
		return nil, &httpError{http.StatusServiceUnavailable, "No quorum: " + health.Parse(s.Health.Summary).Problem +
			". Ask a replica for the last known state: this process has no replica."}
	}
	return p.load(h, ctx, resp.r)
}

// deployment returns how the node takes part in its cluster, which the public API does not say.
func (h *handler) deployment() raft.Deployment { return door.Core(h.node).Deployment() }

type staleKey struct{}

// usesStaleReads reports whether the page is served from this replica's local, possibly outdated state because there is
// no quorum.
func usesStaleReads(ctx context.Context) bool { return ctx.Value(staleKey{}) != nil }

// setSecurityHeaders sets the headers of all responses. Only scripts and styles from this handler are allowed, and none
// inline.
func setSecurityHeaders(header http.Header) {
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

func isStaticFile(name string) bool {
	_, err := static.ReadFile("static/" + name)
	return err == nil
}

func (h *handler) serveStatic(w http.ResponseWriter, r *http.Request, name string) {
	w.Header().Set("Cache-Control", "no-cache") // always revalidate: an upgrade changes the files
	w.Header().Set("ETag", staticETag)
	body, _ := static.ReadFile("static/" + name)
	http.ServeContent(w, r, path.Base(name), time.Time{}, bytes.NewReader(body))
}

// An httpError is an error with an HTTP status and a message for the user.
type httpError struct {
	status int
	text   string
}

func (e *httpError) Error() string { return e.text }

func badRequest(format string, args ...any) error {
	return &httpError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// statusOf returns the HTTP status of an error.
func statusOf(err error) int {
	var httpErr *httpError
	switch {
	case errors.As(err, &httpErr):
		return httpErr.status
	case errors.Is(err, quorumlock.ErrInvalid), errors.Is(err, quorumlock.ErrNotMember),
		errors.Is(err, quorumlock.ErrMember): // the new replica has an invalid or conflicting ID or address
		return http.StatusBadRequest
	// ErrTransfer is a failed leadership transfer, and ErrMajority rejects a membership change that would lose the quorum.
	case errors.Is(err, quorumlock.ErrNotHeld), errors.Is(err, quorumlock.ErrTransfer), errors.Is(err, quorumlock.ErrLastVoter),
		errors.Is(err, quorumlock.ErrMajority), errors.Is(err, quorumlock.ErrReplicaAlive):
		return http.StatusConflict
	case errors.Is(err, quorumlock.ErrNotReplica): // the action needs a replica, and this node runs none
		return http.StatusNotImplemented
	default:
		return http.StatusServiceUnavailable
	}
}

// A responder writes the response to one request, as HTML or as JSON.
type responder struct {
	h         *handler
	w         http.ResponseWriter
	r         *http.Request
	wantsJSON bool
	pageName  string // name of the requested page
	mayRead   bool   // the client may see pages
	lockName  string // the lock that the requested action concerns, if any

	stale bool // the data may be out of date
}

func (rs *responder) writeError(err error) {
	status := statusOf(err)
	text := err.Error()
	if errors.Is(err, quorumlock.ErrNoQuorum) {
		text = "No quorum: a majority of the replicas did not respond in time (" + text + ")."
	}
	if !rs.mayRead && !rs.wantsJSON { // the error page names the process, and shows its health
		http.Error(rs.w, text, status)
		return
	}
	rs.writePage(status, page{template: "error", title: http.StatusText(status)}, errorResponse{Error: text, LockName: rs.lockName})
}

type errorResponse struct {
	Error    string `json:"error"`
	LockName string `json:"-"`
}

func (rs *responder) writePage(status int, pg page, data any) {
	var body bytes.Buffer
	contentType := "text/html; charset=utf-8"
	var err error
	if rs.wantsJSON {
		contentType = "application/json"
		encoder := json.NewEncoder(&body)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(data)
	} else {
		err = rs.render(&body, pg, data)
	}
	if err != nil {
		http.Error(rs.w, "The page could not be rendered: "+err.Error(), http.StatusInternalServerError)
		return
	}
	rs.w.Header().Set("Content-Type", contentType)
	rs.w.WriteHeader(status)
	// A write error means that the client has disconnected, so it cannot be reported.
	_, _ = rs.w.Write(body.Bytes())
}
