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

// pay handles a request under the lock of its invoice.
func pay(node *quorumlock.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		if err := node.Do(ctx, "invoice/"+r.PathValue("invoice"), transfer); err != nil {
			http.Error(w, err.Error(), app.HTTPStatus(err))
			return
		}
		_, _ = fmt.Fprintln(w, "paid")
	}
}

// transfer stands for a slow call to a bank. Stop the service meanwhile to see that the request still finishes.
func transfer(ctx context.Context, token fencing.Token) error {
	slog.Info("paying", "token", token)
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
