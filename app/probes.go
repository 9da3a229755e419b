package app

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// Live returns the handler for a liveness probe. It answers 503 once the node can do nothing any more, or if a check
// returns an error, such as that of election.Watchdog: a restart helps then. To have no majority is no reason to be
// restarted, and so none for 503.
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

// Ready returns the handler for a readiness probe. It answers 503 while the node cannot lock: before a majority has
// answered for the first time, and while it knows no leader. With Options.Peers, a replica that started with an empty
// directory also answers 503 until it votes, so a rolling update waits until it has replaced its predecessor.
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

// bodyTime is how long the body of a request to a probe may take to arrive.
const bodyTime = time.Second

func probe(check func() error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// No probe reads a body, but net/http waits for up to 256 KiB of one before it answers.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTime))
		}
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
	})
}
