package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// reindex rebuilds a customer's search index. Requests for the same customer take turns.
func reindex(node *quorumlock.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		if err := node.Do(ctx, "index/"+r.PathValue("customer"), rebuild); err != nil {
			slog.Warn("reindexing failed", "err", err) // the error can name the holder, so keep it from your users
			status := app.HTTPStatus(err)
			http.Error(w, http.StatusText(status), status)
			return
		}
		_, _ = fmt.Fprintln(w, "done")
	}
}

// rebuild stands for slow work that is safe to repeat. Stop the service meanwhile to see that the request still finishes.
func rebuild(ctx context.Context, token fencing.Token) error {
	slog.Info("rebuilding", "token", token)
	select {
	case <-time.After(2 * time.Second):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// export stands for work that runs on one instance at a time.
func export(ctx context.Context, term *election.Term) error {
	slog.Info("exporting", "token", term.Token())
	<-ctx.Done()
	return nil
}

// report stands for a scheduled job.
func report(_ context.Context, planned time.Time, _ fencing.Token) error {
	slog.Info("reporting", "planned", planned)
	return nil
}
