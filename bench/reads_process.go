//go:build !lean

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/remote"
)

// This file is also compiled into the benchmark of an earlier release: see buildRevision. So it registers its own orders,
// and uses only what that benchmark declares too. The lean program lacks it, since the dashboard would count as a replica's memory.

// readers return the number of keys that they have seen of the spread with a prefix. Each has the name of one of keyReads.
var readers = map[string]func(ctx context.Context, n *quorumlock.Node, prefix string) (keys int, err error){
	"list":     countListed,
	"snapshot": countSnapshot,
	"overview": countInOverview,
}

func init() {
	systemOrders["pod serve"] = podServeTurn
	systemOrders["pod link"] = podLinkTurn
	systemOrders["read keys"] = readKeysTurn
}

// podServeTurn serves remote clients at o.Web.
func podServeTurn(_ context.Context, s system, o order, _ map[string]float64) error {
	l, err := net.Listen("tcp", o.Web)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: remote.NewHandler(s.(*podSystem).node, remote.HandlerOptions{})}
	go server.Serve(l) // ends with the process
	return nil
}

// podLinkTurn returns when the pod votes and is linked to its own replica, as it is in a cluster that has settled.
func podLinkTurn(ctx context.Context, s system, _ order, _ map[string]float64) error {
	if !waitUntil(ctx, func() bool {
		status := s.(*podSystem).node.Status()
		return !status.Client && status.Link == status.ReplicaID
	}) {
		return fmt.Errorf("not linked to its own replica after %s", stallLimit)
	}
	return nil
}

// readKeysTurn times the read o.With of the o.Locks keys with the prefix o.Name, on a pod or on a remote client.
func readKeysTurn(ctx context.Context, s system, o order, values map[string]float64) error {
	var node *quorumlock.Node
	if pod, isPod := s.(*podSystem); isPod {
		node = pod.node
	} else {
		node = s.(*clientSystem).nodes[0]
	}
	runtime.GC() // or else a read would pay for the garbage of the one before
	began := time.Now()
	keys, err := readers[o.With](ctx, node, o.Name)
	values["read_ms"] = time.Since(began).Seconds() * 1000
	if err == nil && keys != o.Locks {
		err = fmt.Errorf("the %s had %d keys of %d", o.With, keys, o.Locks)
	}
	return err
}

// countKey returns 1 for a key, and 0 for the lock that the members of a spread share.
func countKey(l *quorumlock.LockInfo) int {
	if l.Mode == quorumlock.ModeExclusive {
		return 1
	}
	return 0
}

func countListed(ctx context.Context, n *quorumlock.Node, prefix string) (keys int, _ error) {
	for l, err := range n.List(ctx, prefix) {
		if err != nil {
			return 0, err
		}
		keys += countKey(&l)
	}
	return keys, nil
}

func countSnapshot(ctx context.Context, n *quorumlock.Node, prefix string) (keys int, _ error) {
	for e, err := range n.Watch(ctx, prefix) {
		if err != nil || e.Kind == quorumlock.EventSynced {
			return keys, err
		}
		for i := range e.Locks {
			keys += countKey(&e.Locks[i])
		}
	}
	return keys, nil
}

// countInOverview loads the first page of a new dashboard. It reloads the page while the scan is still running, as a browser does.
func countInOverview(ctx context.Context, n *quorumlock.Node, _ string) (keys int, _ error) {
	handler := dashboard.New(n, dashboard.Options{Authorize: func(*http.Request, dashboard.Action) error { return nil }})
	for ctx.Err() == nil {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/cluster.json", nil))
		var page api.Overview
		switch err := json.Unmarshal(w.Body.Bytes(), &page); {
		case err != nil || w.Code != http.StatusOK:
			return 0, fmt.Errorf("status %d: %s", w.Code, w.Body)
		case page.Partial != "" && page.ScannedAt.IsZero():
		case len(page.Spreads) != 1 || page.Partial != "" || page.ElectionCount > 0:
			return 0, fmt.Errorf("the overview is not that of one spread: %s", w.Body)
		default:
			return page.Spreads[0].Spread.Held, nil
		}
	}
	return 0, ctx.Err()
}
