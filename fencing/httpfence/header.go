package httpfence

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/quorumlock/quorumlock/fencing"
)

const (
	// TokenHeader is the request header that carries the token, in decimal.
	TokenHeader = "Quorumlock-Fencing-Token"
	// ResourceHeader carries the resource's name in a request and in a rejection, percent-encoded like a path segment.
	ResourceHeader = "Quorumlock-Fencing-Resource"
	// AdmittedHeader carries, in a rejection, the newer token that was admitted, or 0 if the server's fencing.Guard did
	// not report it. It distinguishes a stale token from other failed preconditions.
	AdmittedHeader = "Quorumlock-Fencing-Admitted"
)

// ErrMissing is returned when a request carries no token.
var ErrMissing = errors.New("httpfence: no fencing token")

// Set sets the token in the header of a request, and the resource's name unless
// it is empty. A service that knows the resource needs no name. Set replaces
// earlier values. The zero token removes both headers.
func Set(h http.Header, resource string, t fencing.Token) {
	h.Del(TokenHeader)
	h.Del(ResourceHeader)
	if t.IsZero() {
		return
	}
	h.Set(TokenHeader, t.String())
	if resource != "" {
		h.Set(ResourceHeader, url.PathEscape(resource))
	}
}

// Token reads the token from the header of a request. The error matches
// ErrMissing if there is none, and fencing.ErrToken if it is malformed, zero or
// repeated.
func Token(h http.Header) (fencing.Token, error) {
	values := h.Values(TokenHeader)
	switch len(values) {
	case 0:
		return 0, fmt.Errorf("%w: header %s is missing", ErrMissing, TokenHeader)
	case 1:
	default:
		return 0, fmt.Errorf("%w: header %s appears %d times", fencing.ErrToken, TokenHeader, len(values))
	}
	t, err := fencing.ParseToken(values[0])
	if err == nil && t.IsZero() {
		err = fmt.Errorf("%w: header %s is zero", fencing.ErrToken, TokenHeader)
	}
	return t, err
}

// Resource reads the resource's name from the header of a request. It can serve as the resource function of [Handler]
// if clients are trusted to name what they modify. It returns "", which Handler rejects, if the name is missing,
// malformed or repeated.
func Resource(r *http.Request) string {
	values := r.Header.Values(ResourceHeader)
	if len(values) != 1 {
		return ""
	}
	name, err := url.PathUnescape(values[0])
	if err != nil {
		return ""
	}
	return name
}
