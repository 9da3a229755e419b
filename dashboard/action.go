package dashboard

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/typed"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Kind is the kind of an Action.
type Kind string

// The kinds of operator actions. An operator cannot hand a lock to a chosen waiter; only the holder can, with
// Hold.HandOver. RequestYield asks the holder to release the lock.
const (
	ForceRelease Kind = "force-release" // Admin.ForceRelease of Name and Token
	ForceClose   Kind = "force-close"   // Admin.ForceClose of Session
	RequestYield Kind = "request-yield" // Admin.RequestYield of Name, which moves a key of a spread
	Transfer     Kind = "transfer"      // Admin.TransferLeadership of Groups to Replica
	Backup       Kind = "backup"        // Admin.Backup, streamed in the response; no page has a button for it
	ForgetJob    Kind = "forget-job"    // Admin.ForgetJob of Name: deletes the record of a scheduled job's runs
	RunJob       Kind = "run-job"       // runs the job Name of election.Cron once: now, or for the missed time Planned
	Retry        Kind = "retry"         // ends the backoff of the singleton or the key Name
	RaiseTokens  Kind = "raise-tokens"  // Admin.RaiseTokens; no page has a button for it
	TakeLock     Kind = "take-lock"     // acquires the lock Name for an HTTP client; enabled by Options.MaxHolds

	// Read is any request for a page, its JSON or its live changes. Options.Authorize is not asked about it for a client on
	// this machine.
	Read Kind = "read"

	// These need Options.ChangeMembers, and are available as JSON only. If a change takes longer than a few seconds,
	// the response has status 202. Repeat the request to continue the change.
	AddReplica     Kind = "add-replica"     // Admin.AddReplica of Replica at Address
	RemoveReplica  Kind = "remove-replica"  // Admin.RemoveReplica of Replica
	ReplaceReplica Kind = "replace-replica" // Admin.ReplaceReplica of Dead by Replica at Address
)

// actionKinds maps URL paths to actions. Read has no path of its own, and serveHold serves TakeLock.
var actionKinds = map[string]Kind{string(ForceRelease): ForceRelease, string(ForceClose): ForceClose, string(RequestYield): RequestYield,
	string(Transfer): Transfer, string(Backup): Backup, string(ForgetJob): ForgetJob, string(RaiseTokens): RaiseTokens,
	string(RunJob): RunJob, string(Retry): Retry,
	string(AddReplica): AddReplica, string(RemoveReplica): RemoveReplica, string(ReplaceReplica): ReplaceReplica}

func (k Kind) changesMembers() bool {
	return k == AddReplica || k == RemoveReplica || k == ReplaceReplica
}

// successMessages maps the "done" parameter of the redirect after an action to the message that the page shows.
var successMessages = map[string]string{
	string(ForceRelease): "The hold was force-released.",
	string(ForceClose):   "The session was closed.",
	string(RequestYield): "The holders were asked to release the lock, and may ignore that. This page shows who holds it now.",
	string(Transfer):     "Raft leadership was transferred.",
	string(ForgetJob):    "The record of the job was deleted.",
	string(RunJob):       "The run was requested. It starts when the job’s lock is free, and this page then shows its outcome.",
	string(Retry):        "The backoff was ended. The state changes to running once a call has lasted about 10 s.",
	keyMoves:             "The key was asked to move. It stays if no other process takes it. This page shows where it runs now.",

	needless(ForceRelease): "The hold has already ended, perhaps through an earlier click. This page shows who holds the lock now.",
	needless(ForceClose):   "The session has already ended, perhaps through an earlier click.",
	needless(RequestYield): "The lock has already been released, so nobody was asked. This page shows who holds it now.",
	needless(Retry):        "It no longer waits for a retry. This page shows its state.",
	needless(ForgetJob):    "The record of the job is already gone, perhaps through an earlier click.",
}

// keyMoves is the "done" parameter after RequestYield from the page of a key.
const keyMoves = "move"

// needless returns the "done" parameter for an action whose target has already ended. A person has what they wanted then.
// A program gets status 409.
func needless(k Kind) string { return string(k) + "-needless" }

// An Action is what a client requests: a change, or to read.
type Action struct {
	Kind    Kind
	Name    string        // lock name for ForceRelease, RequestYield, Retry and TakeLock; job name for ForgetJob and RunJob
	Planned time.Time     // RunJob: the missed time, or zero for now
	Token   fencing.Token // ForceRelease: the hold's fencing token
	Session sessions.ID   // ForceClose
	Replica uint64        // Transfer, AddReplica, RemoveReplica, ReplaceReplica
	Groups  []int         // Transfer: the groups to transfer; all if nil
	Dead    uint64        // ReplaceReplica: the replica to replace
	Address string        // AddReplica, ReplaceReplica

	// Audit holds the name of the user, from Options.User or the request, and the reason. Each has at most 256
	// characters. The holder of a lock gets only the first quorumlock.MaxReasonLen bytes of each.
	quorumlock.Audit

	number int // RunJob: see api.Job.NextRequest
}

// lockName returns the lock that the action concerns, or "".
func (a Action) lockName() string {
	if a.Kind == ForgetJob || a.Kind == RunJob {
		return ""
	}
	return a.Name
}

const (
	maxBody       = 64 << 10 // bytes
	actionTimeout = 10 * time.Second
	csrfCookie    = "quorumlock-form"
	csrfField     = "form-token"
)

// serveAction checks and performs the requested action. Authorize is called last, so it sees only actions that have
// passed all other checks.
func (h *handler) serveAction(resp *responder, kind Kind) error {
	if h.opts.Authorize == nil {
		return &httpError{http.StatusForbidden, "Actions are not enabled: the application must set Authorize in dashboard.Options."}
	}
	if kind.changesMembers() && !h.opts.ChangeMembers {
		return &httpError{http.StatusForbidden, "Membership changes are not enabled: the application must set ChangeMembers in dashboard.Options."}
	}
	if err := h.crossOrigin.Check(resp.r); err != nil {
		return &httpError{http.StatusForbidden, "Cross-origin requests are not allowed."}
	}
	a, err := h.parseAction(resp.w, resp.r, kind)
	if err != nil {
		return err
	}
	resp.lockName = a.lockName()
	if err := h.opts.Authorize(resp.r, a); err != nil {
		return &httpError{http.StatusForbidden, "Not allowed: " + err.Error()}
	}
	if kind == Backup {
		return h.serveBackup(resp, a)
	}
	// The action outlives a client that leaves, as a browser does at a second click. Otherwise its result would be unknown.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(resp.r.Context()), actionTimeout)
	defer cancel()
	done, err := h.performAndLog(ctx, a)
	switch {
	case kind.changesMembers() && errors.Is(err, quorumlock.ErrUnfinished):
		// api.Done is also the response to an unfinished action. It is sent as JSON, which needs no page template.
		resp.writePage(http.StatusAccepted, page{}, api.Done{Waiting: err.Error()})
	case !resp.wantsJSON && errors.Is(err, quorumlock.ErrNotHeld) && successMessages[needless(kind)] != "":
		resp.redirectAfter(a, needless(kind))
	case err != nil:
		return err
	case resp.wantsJSON && done.Waiting != "":
		resp.writePage(http.StatusAccepted, page{}, done)
	case resp.wantsJSON:
		resp.writePage(http.StatusOK, page{}, done)
	default:
		resp.redirectAfter(a, string(kind))
	}
	return nil
}

func (h *handler) performAndLog(ctx context.Context, a Action) (done api.Done, err error) {
	done.Done = string(a.Kind)
	switch a.Kind {
	case RunJob:
		return h.runJob(ctx, a) // it does not log the requests that only wait for an outcome
	case RaiseTokens:
		var floor fencing.Token
		floor, err = h.node.Admin().RaiseTokens(ctx, a.shortened().Audit)
		done.Floor = floor.String()
	default:
		err = h.perform(ctx, a.shortened())
	}
	h.logAction(a, err)
	return done, err
}

// redirectAfter leads to the page that shows the effect of an action, so that a reload does not repeat the action.
// done is a key of successMessages.
func (rs *responder) redirectAfter(a Action, done string) {
	target := pageURL("sessions", "done", done)
	switch {
	case a.Kind == Transfer:
		target = pageURL("cluster", "done", done)
	case a.Kind == ForgetJob:
		target = pageURL("jobs", "done", done)
	case a.Kind == RunJob:
		target = pageURL("job", "name", a.Name, "done", done, "number", strconv.Itoa(a.number))
	case a.Kind == Retry:
		target = pageURL("election", "name", a.Name, "done", done)
	case done == string(RequestYield) && rs.r.Form.Has(keyMoves):
		target = pageURL("election", "name", a.Name, "done", keyMoves)
	case a.lockName() != "":
		target = pageURL("lock", "name", a.Name, "done", done)
	}
	rs.w.Header().Set("Location", target)
	rs.w.WriteHeader(http.StatusSeeOther)
}

func (h *handler) perform(ctx context.Context, a Action) error {
	switch a.Kind {
	case ForceRelease:
		return h.node.Admin().ForceRelease(ctx, a.Name, a.Token, a.Audit)
	case ForceClose:
		return h.node.Admin().ForceClose(ctx, a.Session, a.Audit)
	case Transfer:
		return h.node.Admin().TransferLeadership(ctx, a.Replica, a.Groups...)
	case ForgetJob:
		return h.node.Admin().ForgetJob(ctx, a.Name)
	case Retry:
		return h.retry(ctx, a)
	case AddReplica:
		return h.node.Admin().AddReplica(ctx, a.Replica, a.Address)
	case RemoveReplica:
		return h.node.Admin().RemoveReplica(ctx, a.Replica)
	case ReplaceReplica:
		return h.node.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: a.Dead, ID: a.Replica, Address: a.Address})
	default:
		return h.requestYield(ctx, a)
	}
}

// requestYield also records the request in the lock's history, since no watch reports it.
func (h *handler) requestYield(ctx context.Context, a Action) error {
	start := time.Now() // before the release that the request may cause
	err := h.node.Admin().RequestYield(ctx, a.Name, a.Audit)
	if err == nil {
		h.history.recordYieldRequest(a, start)
	}
	return err
}

// parseAction parses the request body: a form, or a JSON object with the same fields.
func (h *handler) parseAction(w http.ResponseWriter, r *http.Request, kind Kind) (a Action, err error) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	fields := make(map[string]string)
	switch mediaType(r) {
	case "application/json":
		err = decodeJSONFields(r.Body, &fields)
	case "application/x-www-form-urlencoded":
		if kind.changesMembers() {
			return a, &httpError{http.StatusUnsupportedMediaType, "This action requires Content-Type application/json."}
		}
		err = h.readForm(r, fields)
	default:
		return a, &httpError{http.StatusUnsupportedMediaType, "Content-Type must be application/x-www-form-urlencoded or application/json."}
	}
	if err != nil {
		return a, err
	}
	a = Action{Kind: kind, Audit: quorumlock.Audit{By: fields["by"], Reason: fields["reason"]}}
	if h.opts.User != nil {
		a.By = h.opts.User(r)
	}
	switch kind {
	case ForceClose:
		a.Session, err = parseSessionID(fields["session"])
	case Transfer, AddReplica, RemoveReplica, ReplaceReplica:
		a.Replica, err = positiveField(fields, "replica")
		a.Address = typed.Address(fields["address"]) // strips the white space, quotes or comma of hand-typed input
		if err == nil && kind == ReplaceReplica {
			a.Dead, err = positiveField(fields, "dead")
		}
		if err == nil && kind == Transfer && fields["group"] != "" {
			a.Groups, err = h.parseGroup(fields["group"])
		}
	case Backup, RaiseTokens:
	default:
		if a.Name = fields["name"]; a.Name == "" {
			err = badRequest("name is required.")
		}
	}
	if err == nil && kind == ForceRelease {
		var n uint64
		n, err = positiveField(fields, "token")
		a.Token = fencing.Token(n)
	}
	if err == nil && kind == RunJob {
		a.number, a.Planned, err = parseRun(fields)
	}
	return a, cmp.Or(err, checkAudit(a.Audit))
}

func mediaType(r *http.Request) string {
	t, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return t
}

func positiveField(fields map[string]string, key string) (uint64, error) {
	n, err := strconv.ParseUint(fields[key], 10, 64)
	if err != nil || n == 0 {
		return 0, badRequest("%s must be a positive number, not %.64q.", key, fields[key])
	}
	return n, nil
}

// parseGroup parses a Raft group index and returns it as a list of one element.
func (h *handler) parseGroup(text string) ([]int, error) {
	i, err := strconv.Atoi(text)
	if maxIndex := len(h.node.Status().Groups) - 1; err != nil || i < 0 || i > maxIndex {
		return nil, badRequest("group must be a whole number from 0 to %d, not %.64q.", maxIndex, text)
	}
	return []int{i}, nil
}

func decodeJSONFields(body io.Reader, fields *map[string]string) error {
	raw, err := io.ReadAll(body)
	if err != nil {
		return badRequest("The body cannot be read: %.256v.", err)
	}
	d := json.NewDecoder(bytes.NewReader(typed.Text(raw))) // Text converts to UTF-8 without a byte-order mark
	if err := d.Decode(fields); err != nil {
		return badRequest("The body must be a JSON object of strings: %.256v.", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badRequest("Unexpected data after the JSON object.")
	}
	return nil
}

// readForm copies a form's values into fields and verifies its CSRF token. The lock name is passed in the URL rather
// than in a field, because browsers normalize line endings in fields.
func (h *handler) readForm(r *http.Request, fields map[string]string) error {
	if err := r.ParseForm(); err != nil {
		return badRequest("The form cannot be read: %.256v.", err)
	}
	if err := checkNoRepeats(r.Form); err != nil {
		return err
	}
	for key, values := range r.Form {
		fields[key] = values[0]
	}
	cookie, err := r.Cookie(csrfCookie)
	if err != nil || cookie.Value == "" || subtle.ConstantTimeCompare([]byte(cookie.Value), []byte(r.PostForm.Get(csrfField))) != 1 {
		return &httpError{http.StatusForbidden, "The form’s CSRF token or cookie is missing or invalid. Go back, reload and try again."}
	}
	return nil
}

// csrfToken returns the token that a form must submit: the value of the CSRF cookie, which is set if the browser has
// none. The cookie has no Path, so it is scoped to the path where the dashboard is mounted.
func (h *handler) csrfToken(w http.ResponseWriter, r *http.Request) string {
	if c, err := r.Cookie(csrfCookie); err == nil && len(c.Value) == len(rand.Text()) {
		return c.Value
	}
	value := rand.Text()
	http.SetCookie(w, &http.Cookie{
		Name: csrfCookie, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil,
	})
	return value
}
