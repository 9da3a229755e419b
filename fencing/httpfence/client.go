package httpfence

import (
	"net/http"
	"net/url"

	"github.com/quorumlock/quorumlock/fencing"
)

// Transport is an http.RoundTripper that copies the fencing token in a request's context (see [NewContext]) to the
// request's headers. It sends other requests unchanged. It does not check responses: call [Check].
type Transport struct {
	// Base sends the requests. Default: http.DefaultTransport.
	Base http.RoundTripper
}

// RoundTrip implements http.RoundTripper. It does not change r.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if resource, token, ok := FromContext(r.Context()); ok {
		r = r.Clone(r.Context())
		if r.Header == nil {
			r.Header = make(http.Header)
		}
		Set(r.Header, resource, token)
	}
	if t.Base != nil {
		return t.Base.RoundTrip(r)
	}
	return http.DefaultTransport.RoundTrip(r)
}

// Check returns a *fencing.StaleError, which matches fencing.ErrStale, if the response says that [Handler] rejected the
// request's token as stale: the caller lost its lock and must stop. It returns nil for any other response, successful
// or not. The caller must close the body in either case.
func Check(resp *http.Response) error {
	// Only a stale-token rejection has AdmittedHeader. It holds the highest token that the resource has accepted.
	if resp.StatusCode != http.StatusPreconditionFailed || len(resp.Header.Values(AdmittedHeader)) == 0 {
		return nil
	}
	// Report the rejection even if its details are malformed.
	stale := &fencing.StaleError{}
	stale.Admitted, _ = fencing.ParseToken(resp.Header.Get(AdmittedHeader))
	stale.Resource, _ = url.PathUnescape(resp.Header.Get(ResourceHeader))
	if resp.Request != nil {
		stale.Presented, _ = Token(resp.Request.Header)
	}
	return stale
}
