package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/origin"
)

// Live returns the handler for a liveness probe. It responds with 503 when a restart would help:
//
//   - The node has failed permanently.
//   - The function of Node.Do, or of Run, Spread or Cron in package election, still runs 10 s after its lock was lost. It
//     may then be working beside the next holder. election.Grace can allow more time.
//   - One of the checks, such as that of election.Watchdog, returns an error.
//
// A restart does not restore a lost quorum, so the probe still succeeds without one.
//
// Only a caller on this machine gets the cause of a failure. Other callers get the status code and the health level.
func Live(node *quorumlock.Node, checks ...func() error) http.Handler {
	return probe(node, func(context.Context) (string, error) {
		for _, check := range checks {
			if err := check(); err != nil {
				return "", err
			}
		}
		return "ok", cmp.Or(node.Status().Err, door.Core(node).CheckFunctions())
	})
}

// Ready returns the handler for the probe that a rolling update waits for. In Kubernetes, make it the startup probe: as
// the readiness probe, it takes every pod out of its Service during an outage of locks.
//
// It responds with 503 while the node cannot acquire locks: until it first reaches a quorum, and while it knows no
// leader. With Options.Peers, a replica that started with an empty directory also responds with 503 until it is a voter
// and has removed its former ID. With Options.Discover, it responds with 503 until the instance votes, has caught up as
// a non-voter whose vote is not needed, or five others host a replica.
//
// A new process also responds with 503 while a peer that is in contact with the cluster refuses its credentials, and
// names that peer. That stops a change of Options.Secrets, TLS or AllowPlaintext whose first update has missed a host.
//
// It also responds with 503 while election.Spread has never got its list of keys here, although another process gets it.
// That stops a version whose query is wrong. An outage of the database, in which no process gets the list, stops no update.
//
// With Options.Discover there is one exception, since a new cluster may wait for addresses that only the update can
// remove. If listed addresses have been silent for 35 s, with no sign of a quorum or of a wrong configuration, it
// responds with 200 and says so in the body. That does not apply with Options.Join, or once it has found the node ready.
//
// Only a caller on this machine gets the cause, which names instances and addresses. Other callers get the status code
// and the health level.
func Ready(node *quorumlock.Node) http.Handler {
	return probe(node, func(ctx context.Context) (string, error) {
		s, report := door.Diagnose(node)
		if s.Err != nil {
			return "", s.Err
		}
		err := checkReady(&s, report.Message().String())
		if reason := door.Core(node).ProbeRollout(err == nil); reason != "" {
			return "ok: " + reason, nil
		}
		refusal := door.Core(node).CheckCredentials(ctx, err == nil)
		return "ok", cmp.Or(refusal, err, door.Elections(node).CheckRollout()) // the refusal may be why the node is not ready
	})
}

// checkReady returns why the node cannot acquire locks, or nil. message is its health summary with the next step.
func checkReady(s *quorumlock.Status, message string) error {
	lacksLeader := slices.ContainsFunc(s.Groups, func(g quorumlock.GroupStatus) bool { return g.Leader == 0 })
	switch {
	case !s.Ready, lacksLeader && s.Health.Level == quorumlock.HealthNoMajority:
		return errors.New(string(s.Health.Level) + ": " + message)
	case lacksLeader: // the health allows time for an election
		return errors.New("no majority: no replica leads")
	}
	return nil
}

// bodyReadTimeout bounds the wait for the body of a probe request.
const bodyReadTimeout = time.Second

// probe returns a handler that responds with 503 and the error if check fails, and otherwise with 200 and the body.
// A caller from another machine gets neither text.
func probe(node *quorumlock.Node, check func(context.Context) (body string, err error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// Probes ignore the body, but net/http reads up to 256 KiB of it before it responds.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyReadTimeout))
		}
		body, err := check(r.Context())
		switch isLocal := origin.IsLocal(r); {
		case err != nil && isLocal:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case err != nil:
			level := node.Status().Health.Level
			http.Error(w, fmt.Sprintf("the probe has failed, and the health is %q: ask on localhost for the cause", level), http.StatusServiceUnavailable)
		case isLocal:
			_, _ = fmt.Fprintln(w, body)
		default:
			_, _ = fmt.Fprintln(w, "ok")
		}
	})
}
