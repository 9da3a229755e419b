package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"

	"github.com/quorumlock/quorumlock/election/router"
)

// The paths at which a pod serves the same handler. The query of a request is its key.
const (
	directPath = "/direct"
	routedPath = "/routed"
	plainPath  = "/plain" // through a ReverseProxy to the directPath of the keys' owner
)

// A routedPod is the HTTP server of a pod in the job router.
type routedPod struct {
	address string
	handler http.Handler
	routed  http.Handler
}

func init() {
	r := new(routedPod)
	systemOrders["router serve"] = r.serveTurn
	systemOrders["router call"] = r.callTurn
	systemOrders["router weigh"] = r.weighTurn
}

// keepAliveTransport keeps a connection for each caller. The default of two would make a proxy dial for most requests.
func keepAliveTransport(callers int) *http.Transport {
	return &http.Transport{MaxIdleConnsPerHost: 2 * callers, DisableCompression: true}
}

// serveTurn serves at o.Web until the process ends. The plain proxy leads to o.Where, for up to o.Callers callers.
func (r *routedPod) serveTurn(_ context.Context, s system, o order, _ map[string]float64) (err error) {
	r.address = o.Web
	r.handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		n, _ := io.Copy(io.Discard, req.Body) // the caller checks the count
		_, _ = io.WriteString(w, receipt(r.address, int(n)))
	})
	if r.routed, err = r.newRoute(s); err != nil {
		return err
	}
	owner := &url.URL{Scheme: "http", Host: o.Where}
	mux := http.NewServeMux()
	mux.Handle(directPath, r.handler)
	mux.Handle(routedPath, r.routed)
	mux.Handle(plainPath, &httputil.ReverseProxy{Transport: keepAliveTransport(o.Callers), Rewrite: func(p *httputil.ProxyRequest) {
		p.SetURL(owner)
		p.SetXForwarded()
		p.Out.URL.Path = directPath
	}})
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		return err
	}
	go func() { _ = http.Serve(listener, mux) }() // the callers notice a failure
	return nil
}

// receipt is the response of the pod at an address that has read a body.
func receipt(address string, bodyBytes int) string {
	return fmt.Sprint(address, " has read ", bodyBytes)
}

func (r *routedPod) newRoute(s system) (http.Handler, error) {
	routes, err := router.New(s.(*podSystem).node, r.address)
	if err != nil {
		return nil, err
	}
	return routes.ByKey(tenantPrefix, func(req *http.Request) string { return req.URL.RawQuery }, r.handler), nil
}

// callTurn calls the handler for each of the keys o.Names, without and with the router. It uses no socket, whose noise
// would hide a few microseconds.
func (r *routedPod) callTurn(ctx context.Context, _ system, o order, values map[string]float64) error {
	for name, handler := range map[string]http.Handler{"direct": r.handler, "routed": r.routed} { // in a random order
		spent, err := timeCallers(o.Callers, func(caller int) error {
			ctx, cancel := context.WithCancel(ctx) // a server's request has its own too, so callers share no mutex
			defer cancel()
			req := httptest.NewRequestWithContext(ctx, http.MethodPost, routedPath, http.NoBody)
			w := &httptest.ResponseRecorder{Code: http.StatusOK}
			for i := caller; i < len(o.Names); i += o.Callers {
				req.URL.RawQuery = o.Names[i]
				if handler.ServeHTTP(w, req); w.Code != http.StatusOK {
					return fmt.Errorf("%s: status %d", name, w.Code)
				}
				*w = httptest.ResponseRecorder{Code: http.StatusOK}
			}
			return nil
		})
		if err != nil {
			return err
		}
		values[name+"_cpu_us"] = 1000 * ms(spent) / float64(len(o.Names))
	}
	return nil
}

// weighTurn reports the memory of one more router, which keeps the owners of all keys like the first.
func (r *routedPod) weighTurn(_ context.Context, s system, _ order, values map[string]float64) error {
	before := heapInUse()
	routed, err := r.newRoute(s)
	if err != nil {
		return err
	}
	w := httptest.NewRecorder()
	routed.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/?unknown", nil)) // waits until the router knows the owners
	if w.Code != http.StatusNotFound {
		return fmt.Errorf("an unknown key got status %d", w.Code)
	}
	values["bytes"] = heapInUse() - before
	return nil
}
