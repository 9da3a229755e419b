package httpfence

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/quorumlock/quorumlock/fencing"
)

// Handler passes a request to next if the guard admits its fencing token, with the token in the request's context (see
// [FromContext]). See the package documentation for what it does not guarantee.
//
// resource returns the name of the resource that the request modifies, which must not be empty. Handler rejects a
// request with a plain-text body and one of these statuses:
//
//   - 428 Precondition Required: it carries no token;
//   - 400 Bad Request: the token or the resource's name is malformed or too long;
//   - 412 Precondition Failed: the token is stale. The response has the highest token admitted so far in
//     AdmittedHeader, and the resource in ResourceHeader. A retry cannot succeed;
//   - 503 Service Unavailable: the guard could not check the token, or the
//     request's context ended. The guard's error is not shown to the client;
//     wrap the guard to log it. The client may send the same request again.
//
// It panics if an argument is nil.
func Handler(guard fencing.Guard, resource func(*http.Request) string, next http.Handler) http.Handler {
	if guard == nil || resource == nil || next == nil {
		panic("httpfence: Handler needs a guard, a resource function and a handler")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t, err := Token(r.Header)
		if err != nil {
			Refuse(w, err)
			return
		}
		name := resource(r)
		if err := guard.Admit(r.Context(), name, t); err != nil {
			Refuse(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(NewContext(r.Context(), name, t)))
	})
}

// Refuse responds with the status that [Handler] uses for a guard's error. Use Refuse in a handler that admits the
// token itself, for example in the same transaction that changes the resource. The body is a fixed text, because
// err may contain what the client must not see.
func Refuse(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, ErrMissing):
		http.Error(w, "httpfence: the header "+TokenHeader+" is missing", http.StatusPreconditionRequired)
	case errors.Is(err, fencing.ErrStale):
		// A guard may return a bare ErrStale. Set the headers anyway, since the client (see Check) recognizes a stale
		// token by AdmittedHeader.
		stale := new(fencing.StaleError)
		errors.As(err, &stale)
		w.Header().Set(AdmittedHeader, stale.Admitted.String())
		w.Header().Set(ResourceHeader, url.PathEscape(stale.Resource))
		http.Error(w, "httpfence: the fencing token is stale", http.StatusPreconditionFailed)
	case errors.Is(err, fencing.ErrToken):
		http.Error(w, "httpfence: the fencing token is malformed, repeated, zero or too large", http.StatusBadRequest)
	case errors.Is(err, fencing.ErrResource):
		http.Error(w, "httpfence: the resource's name is missing, malformed or too long", http.StatusBadRequest)
	default:
		http.Error(w, "httpfence: the fencing token could not be checked", http.StatusServiceUnavailable)
	}
}
