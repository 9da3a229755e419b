package main

import (
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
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
func (r *router) attach(node *quorumlock.Node, getenv func(string) string) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.New(node))
	page := pageOptions(strings.TrimSpace(getenv("OPERATOR_TOKEN")))
	page.AllowedHosts = strings.Fields(getenv("DASHBOARD_HOSTS"))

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

// pageOptions allows the dashboard's actions to requests with the token, and to none if it is empty. An application asks
// its own access control instead.
func pageOptions(token string) dashboard.Options {
	if token == "" {
		return dashboard.Options{}
	}
	return dashboard.Options{
		ChangeMembers: true,
		Authorize: func(r *http.Request, a dashboard.Action) error {
			if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
				return errors.New("the operator's token is missing or wrong")
			}
			slog.Info("operator", "action", string(a.Kind), "replica", a.Replica, "dead", a.Dead, "address", a.Address,
				"name", a.Name, "by", a.By, "reason", a.Reason)
			return nil
		},
	}
}
