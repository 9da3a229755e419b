package remote

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/origin"
)

// errUnknownCaller is at most 200 bytes long, since a client may show no more of a response.
var errUnknownCaller = errors.New("a client needs credentials unless it connects to localhost, without a proxy: " +
	"the server must set remote.HandlerOptions.Authorize, or verify the client's TLS certificate")

// unknownCallerHeader says that a caller has shown no credentials. In a response, it stands for errUnknownCaller. In a
// request from NewProxy, it keeps the proxy's certificate from admitting anyone who reaches the proxy.
const unknownCallerHeader = "Quorumlock-Unknown-Caller"

// isKnown reports whether the sender of a request is on this machine, or has a certificate that the server has verified.
func isKnown(r *http.Request) bool {
	hasCertificate := r.TLS != nil && len(r.TLS.VerifiedChains) > 0
	return (hasCertificate || origin.IsLocal(r)) && r.Header.Get(unknownCallerHeader) == ""
}

// identifyCaller returns the sender of a request, or the reason why the handler does not serve it.
func (h *handler) identifyCaller(r *http.Request) (*link.Caller, error) {
	authorize := h.options.Authorize
	if authorize == nil && !isKnown(r) {
		h.logRefusal(r)
		return nil, errUnknownCaller
	}
	certName, err := link.NameOf(door.Core(h.node).ClusterName(), r.TLS) // the client's name in this cluster, from its certificate
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	c := &link.Caller{Name: certName, Host: host, MaxClients: h.options.MaxClients, Quotas: h.options.Quotas}
	if authorize != nil {
		client := certName
		if !isKnown(r) { // the certificate is the proxy's. It still names the tenant, which owns the caller's sessions
			client = ""
		}
		c.Authorize = func(ctx context.Context, verb, name string) error {
			return authorize(ctx, Access{Client: client, Verb: Verb(verb), Name: name})
		}
	}
	return c, nil
}

// logRefusal tells the operator of a refused caller, at most once a minute. Nothing else on the server would show that an
// update has locked its clients out.
func (h *handler) logRefusal(r *http.Request) {
	last, now := h.refusalLoggedAt.Load(), time.Now()
	if (last == nil || now.Sub(*last) >= time.Minute) && h.refusalLoggedAt.CompareAndSwap(last, &now) {
		door.Core(h.node).Logger().Warn("refused a client", "from", r.RemoteAddr, "err", errUnknownCaller)
	}
}
