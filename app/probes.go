package app

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// Live returns the handler for a liveness probe. It responds with 503 when a restart would help: once the node has
// failed permanently, or if a check such as that of election.Watchdog returns an error. A restart does not restore a
// lost quorum, so the probe still succeeds without one.
func Live(node *quorumlock.Node, checks ...func() error) http.Handler {
	return probe(func() error {
		for _, check := range checks {
			if err := check(); err != nil {
				return err
			}
		}
		return node.Status().Err
	})
}

// Ready returns the handler for the probe that a rolling update waits for. In Kubernetes, make it the startup probe: as
// the readiness probe, it takes every pod out of its Service during an outage of locks.
//
// It responds with 503 while the node cannot acquire locks: until it first reaches a quorum, and while it knows no
// leader. With Options.Peers, a replica that started with an empty directory also responds with 503 until it is a voter
// and has removed its former ID. With Options.Discover, it responds with 503 until the instance is a voter or five
// others are.
func Ready(node *quorumlock.Node) http.Handler {
	return probe(func() error {
		s := node.Status()
		switch {
		case s.Err != nil:
			return s.Err
		case !s.Ready:
			return errors.New(s.Health.String())
		case slices.ContainsFunc(s.Groups, func(g quorumlock.GroupStatus) bool { return g.Leader == 0 }):
			return errors.New("no majority: no replica leads")
		}
		return nil
	})
}

// bodyReadTimeout bounds the wait for the body of a probe request.
const bodyReadTimeout = time.Second

// probe returns a handler that responds with 503 and the error if check fails, and otherwise with 200.
func probe(check func() error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// Probes ignore the body, but net/http reads up to 256 KiB of it before it responds.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyReadTimeout))
		}
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
	})
}
