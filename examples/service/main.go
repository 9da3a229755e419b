// Command service is an application with locks: an HTTP service that pays invoices from a database which all its processes
// share, a job that runs on one of them, and one that runs once a minute. README.md beside it says how to run it.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/metrics"
	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Getenv); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, getenv func(string) string) error {
	opts, err := app.FromEnv(getenv)
	if err != nil {
		return err
	}
	opts.Logger = slog.Default()
	s := new(service)
	if s.ledger, err = openLedger(cmp.Or(getenv("LEDGER"), "ledger.db")); err != nil {
		return err
	}
	defer s.ledger.db.Close()

	operator := bearerToken(strings.TrimSpace(getenv("OPERATOR_TOKEN")))
	var clients net.Listener
	if address := getenv("CLIENTS"); address != "" {
		if clients, err = operator.listen(address); err != nil {
			return err
		}
		defer clients.Close()
	}
	if s.node, err = quorumlock.Open(opts); err != nil {
		return err
	}
	if clients != nil {
		locks := &http.Server{Handler: operator.lockService(s.node), Protocols: remote.Protocols(), ReadHeaderTimeout: 5 * time.Second}
		go locks.Serve(clients)
		defer locks.Close() // after the node has shut down, and its clients have moved to other replicas
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.New(s.node))
	page := dashboard.New(s.node, dashboard.Options{
		Authorize:     operator.authorize,
		ChangeMembers: true,
		AllowedHosts:  strings.Fields(getenv("DASHBOARD_HOSTS")),
	})

	mux := http.NewServeMux()
	mux.HandleFunc("POST /invoices/{number}/pay", s.pay)
	mux.HandleFunc("GET /invoices/{number}", s.show)
	mux.Handle("GET /live", app.Live(s.node))
	mux.Handle("GET /ready", app.Ready(s.node))
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", page))
	server := &http.Server{Addr: cmp.Or(getenv("HTTP"), "127.0.0.1:8080"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	slog.Info("serving", "address", server.Addr)
	return app.Serve(ctx, s.node, server, s.remind, func(ctx context.Context) error {
		return election.Run(ctx, s.node, "exporter", s.export)
	})
}

type service struct {
	node   *quorumlock.Node
	ledger *ledger
}

// pay pays an invoice once, whichever processes are asked to, and however often.
func (s *service) pay(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	invoice := "invoice/" + r.PathValue("number")
	err := s.node.Do(ctx, invoice, func(ctx context.Context, token fencing.Token) error {
		return s.ledger.pay(ctx, invoice, token)
	})
	if err != nil {
		fail(w, r, err)
		return
	}
	s.show(w, r)
}

// show says whether an invoice is paid. It needs no lock, so it also works without a quorum.
func (s *service) show(w http.ResponseWriter, r *http.Request) {
	invoice := "invoice/" + r.PathValue("number")
	switch token, err := s.ledger.payment(r.Context(), invoice); {
	case err != nil:
		fail(w, r, err)
	case token.IsZero():
		http.Error(w, invoice+" is not paid", http.StatusNotFound)
	default:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, "%s is paid, with fencing token %s\n", invoice, token)
	}
}

// fail sends only the status, because the error can name the lock's holder or the database.
func fail(w http.ResponseWriter, r *http.Request, err error) {
	slog.Warn("a request failed", "path", r.URL.Path, "error", err)
	status := app.HTTPStatus(err)
	http.Error(w, http.StatusText(status), status)
}

// export runs on one of the processes. When that one ends or fails, another takes over.
func (s *service) export(ctx context.Context, term *election.Term) error {
	for {
		if err := s.ledger.export(ctx, term.Name(), term.Token()); err != nil {
			return err
		}
		select {
		case <-time.After(time.Minute):
		case <-ctx.Done():
			return nil
		}
	}
}

// remind does something each minute, on one of the processes.
func (s *service) remind(ctx context.Context) error {
	return election.Cron(ctx, s.node, "reminders", election.Every(time.Minute), func(_ context.Context, planned time.Time, _ fencing.Token) error {
		slog.Info("sending reminders", "planned", planned)
		return nil
	})
}
