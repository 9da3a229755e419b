package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/metrics"
)

// A router serves the routes that need no lock from the start, and all routes once the pod has a node.
type router struct{ mux atomic.Pointer[http.ServeMux] }

func newRouter() *router {
	mux := lockFreeRoutes()
	mux.HandleFunc("GET /live", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this pod has not reached a replica yet", http.StatusServiceUnavailable)
	})
	r := new(router)
	r.mux.Store(mux)
	return r
}

func (r *router) ServeHTTP(w http.ResponseWriter, req *http.Request) { r.mux.Load().ServeHTTP(w, req) }

// attach adds the routes that need the node.
func (r *router) attach(node *quorumlock.Node, operator bearerToken, getenv func(string) string) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.New(node))
	page := dashboard.Options{Authorize: operator.authorize, ChangeMembers: true, AllowedHosts: strings.Fields(getenv("DASHBOARD_HOSTS"))}

	mux := lockFreeRoutes()
	mux.Handle("GET /live", app.Live(node))
	mux.Handle("GET /ready", app.Ready(node))
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", dashboard.New(node, page)))
	r.mux.Store(mux)
}

// lockFreeRoutes returns the part of the application that works during an outage of locks.
func lockFreeRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "this page needs no lock") })
	return mux
}
