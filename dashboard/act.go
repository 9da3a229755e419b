package dashboard

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/typed"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Kind is the kind of an Action.
type Kind string

// The actions of operators. Only the holder can hand a lock to a chosen waiter, with
// Hold.HandOver. RequestYield asks it to give the lock up.
const (
	ForceRelease Kind = "force-release" // Admin.ForceRelease of Name and Token
	ForceClose   Kind = "force-close"   // Admin.ForceClose of Session
	RequestYield Kind = "request-yield" // Admin.RequestYield of Name
	Transfer     Kind = "transfer"      // Admin.TransferLeadership of Groups to Replica
	Backup       Kind = "backup"        // Admin.Backup, to whoever asks; there is no form for it
	ForgetJob    Kind = "forget-job"    // Admin.ForgetJob of Name
	TakeLock     Kind = "take-lock"     // hold Name for a client outside of this process: see Options.MaxHolds

	// These need Options.ChangeMembers, and are available as JSON only. A change that takes
	// longer than some seconds is answered with status 202. Repeat the request to continue
	// it.
	AddReplica     Kind = "add-replica"     // Admin.AddReplica of Replica at Address
	RemoveReplica  Kind = "remove-replica"  // Admin.RemoveReplica of Replica
	ReplaceReplica Kind = "replace-replica" // Admin.ReplaceReplica of Dead by Replica at Address
)

var kinds = map[string]Kind{string(ForceRelease): ForceRelease, string(ForceClose): ForceClose, string(RequestYield): RequestYield,
	string(Transfer): Transfer, string(Backup): Backup, string(ForgetJob): ForgetJob,
	string(AddReplica): AddReplica, string(RemoveReplica): RemoveReplica, string(ReplaceReplica): ReplaceReplica}

func (k Kind) changesMembers() bool {
	return k == AddReplica || k == RemoveReplica || k == ReplaceReplica
}

var doneTexts = map[string]string{
	string(ForceRelease): "The hold was force-released.",
	string(ForceClose):   "The session was closed.",
	string(RequestYield): "The holders were asked to release the lock.",
	string(Transfer):     "Leadership was transferred.",
	string(ForgetJob):    "The job was forgotten.",
}

// An Action is a change that a client requests.
type Action struct {
	Kind    Kind
	Name    string        // of the lock: ForceRelease, RequestYield, TakeLock; of the job: ForgetJob
	Token   fencing.Token // of the hold: ForceRelease
	Session sessions.ID   // ForceClose
	Replica uint64        // Transfer, AddReplica, RemoveReplica, ReplaceReplica
	Groups  []int         // Transfer: of which groups; all if nil
	Dead    uint64        // ReplaceReplica: which it takes the place of
	Address string        // AddReplica, ReplaceReplica

	// Audit has the name of the user, from Options.User or the request, and the reason.
	quorumlock.Audit
}

const (
	maxBody       = 64 << 10 // bytes
	actionTimeout = 10 * time.Second
	tokenCookie   = "quorumlock-form"
	tokenField    = "form-token"
)

// act performs the requested action after all checks. Authorize comes last, so it only sees
// actions that could be performed.
func (h *handler) act(p *reply, kind Kind) {
	p.json = p.json || mediaType(p.r) == "application/json" // whoever sends it reads it, refusals too
	if h.opts.Authorize == nil {
		p.fail(&failure{http.StatusForbidden, "Actions are not enabled: the application must set Authorize in dashboard.Options."})
		return
	}
	if kind.changesMembers() && !h.opts.ChangeMembers {
		p.fail(&failure{http.StatusForbidden, "Membership changes are not enabled: the application must set ChangeMembers in dashboard.Options."})
		return
	}
	if err := h.cross.Check(p.r); err != nil {
		p.fail(&failure{http.StatusForbidden, "Cross-origin requests are not allowed."})
		return
	}
	a, err := h.action(p.w, p.r, kind)
	if err != nil {
		p.fail(err)
		return
	}
	if err := h.opts.Authorize(p.r, a); err != nil {
		p.fail(&failure{http.StatusForbidden, "Not allowed: " + err.Error()})
		return
	}
	if kind == Backup {
		h.backup(p)
		return
	}
	ctx, cancel := context.WithTimeout(p.r.Context(), actionTimeout)
	defer cancel()
	err = h.perform(ctx, a)
	switch {
	case kind.changesMembers() && errors.Is(err, quorumlock.ErrUnfinished):
		p.page(http.StatusAccepted, page{}, api.Done{Waiting: err.Error()})
		return
	case err != nil:
		p.fail(err)
		return
	case p.json:
		p.page(http.StatusOK, page{}, api.Done{Done: string(kind)})
		return
	}
	// Not to the action's own address, so that a reload does not repeat it.
	target := "sessions"
	switch {
	case kind == Transfer:
		target = "cluster?" + url.Values{"done": {string(kind)}}.Encode()
	case kind == ForgetJob:
		target = "jobs?" + url.Values{"done": {string(kind)}}.Encode()
	case a.Name != "":
		target = "lock?" + url.Values{"name": {a.Name}, "done": {string(kind)}}.Encode()
	}
	p.w.Header().Set("Location", target)
	p.w.WriteHeader(http.StatusSeeOther)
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
	case AddReplica:
		return h.node.Admin().AddReplica(ctx, a.Replica, a.Address)
	case RemoveReplica:
		return h.node.Admin().RemoveReplica(ctx, a.Replica)
	case ReplaceReplica:
		return h.node.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: a.Dead, ID: a.Replica, Address: a.Address})
	default:
		return h.node.Admin().RequestYield(ctx, a.Name, a.Audit)
	}
}

// action reads what is asked for: a form, or a JSON object with the same fields.
func (h *handler) action(w http.ResponseWriter, r *http.Request, kind Kind) (a Action, err error) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBody)
	fields := make(map[string]string)
	switch mediaType(r) {
	case "application/json":
		err = decode(r.Body, &fields)
	case "application/x-www-form-urlencoded":
		if kind.changesMembers() {
			return a, &failure{http.StatusUnsupportedMediaType, "This action requires Content-Type application/json."}
		}
		err = h.readForm(r, fields)
	default:
		return a, &failure{http.StatusUnsupportedMediaType, "Content-Type must be application/x-www-form-urlencoded or application/json."}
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
		a.Session, err = sessionID(fields["session"])
	case Transfer, AddReplica, RemoveReplica, ReplaceReplica:
		a.Replica, err = positive(fields, "replica")
		a.Address = typed.Address(fields["address"])
		if err == nil && kind == ReplaceReplica {
			a.Dead, err = positive(fields, "dead")
		}
		if err == nil && kind == Transfer && fields["group"] != "" {
			a.Groups, err = h.group(fields["group"])
		}
	case Backup:
	default:
		if a.Name = fields["name"]; a.Name == "" {
			err = badRequest("name is required.")
		}
	}
	if err == nil && kind == ForceRelease {
		var n uint64
		n, err = positive(fields, "token")
		a.Token = fencing.Token(n)
	}
	if err == nil && (strings.TrimSpace(a.By) == "" || strings.TrimSpace(a.Reason) == "") {
		err = badRequest("Your name (by) and a reason are required.")
	}
	return a, err
}

func mediaType(r *http.Request) string {
	t, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return t
}

func positive(fields map[string]string, key string) (uint64, error) {
	n, err := strconv.ParseUint(fields[key], 10, 64)
	if err != nil || n == 0 {
		return 0, badRequest("%s must be a positive number, not %.64q.", key, fields[key])
	}
	return n, nil
}

// group reads which group is meant.
func (h *handler) group(text string) ([]int, error) {
	i, err := strconv.Atoi(text)
	if most := len(h.node.Status().Groups) - 1; err != nil || i < 0 || i > most {
		return nil, badRequest("group must be a whole number from 0 to %d, not %.64q.", most, text)
	}
	return []int{i}, nil
}

func decode(body io.Reader, fields *map[string]string) error {
	raw, err := io.ReadAll(body)
	if err != nil {
		return badRequest("The body cannot be read: %.256v.", err)
	}
	d := json.NewDecoder(bytes.NewReader(typed.Text(raw)))
	if err := d.Decode(fields); err != nil {
		return badRequest("The body must be a JSON object of strings: %.256v.", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badRequest("Unexpected data after the JSON object.")
	}
	return nil
}

// readForm reads a form. The name of the lock stands in its address and not in a
// field: browsers change line ends in fields.
func (h *handler) readForm(r *http.Request, fields map[string]string) error {
	if err := r.ParseForm(); err != nil {
		return badRequest("The form cannot be read: %.256v.", err)
	}
	for key, values := range r.Form {
		if len(values) > 1 {
			return badRequest("%.64q is given %d times.", key, len(values))
		}
		fields[key] = values[0]
	}
	cookie, err := r.Cookie(tokenCookie)
	if err != nil || cookie.Value == "" || subtle.ConstantTimeCompare([]byte(cookie.Value), []byte(r.PostForm.Get(tokenField))) != 1 {
		return &failure{http.StatusForbidden, "The form’s CSRF token or cookie is missing or invalid. Go back, reload and try again."}
	}
	return nil
}

// formToken returns what a form must carry: the value of the cookie, which is set if
// the browser has none. It has no Path, so that it belongs to where the pages stand.
func (h *handler) formToken(w http.ResponseWriter, r *http.Request) string {
	if c, err := r.Cookie(tokenCookie); err == nil && len(c.Value) == len(rand.Text()) {
		return c.Value
	}
	value := rand.Text()
	http.SetCookie(w, &http.Cookie{
		Name: tokenCookie, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil,
	})
	return value
}
