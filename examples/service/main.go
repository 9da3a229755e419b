// Command service is an application with locks: an HTTP service that pays invoices from a database which all its processes
// share, a job that runs on one of them, and one that runs once a minute. README.md beside it says how to run it.
package main

import (
	"cmp"
	"context"
	"crypto/subtle"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/metrics"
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
	if err := s.openLedger(ctx, cmp.Or(getenv("LEDGER"), "ledger.db")); err != nil {
		return err
	}
	defer s.ledger.Close()
	if s.node, err = quorumlock.Open(opts); err != nil {
		return err
	}
	watched, hung := election.Watchdog()
	numbers := prometheus.NewRegistry()
	numbers.MustRegister(metrics.New(s.node))
	page := dashboard.New(s.node, dashboard.Options{Authorize: operator(strings.TrimSpace(getenv("OPERATOR_TOKEN"))), ChangeMembers: true})

	mux := http.NewServeMux()
	mux.HandleFunc("POST /invoices/{number}/pay", s.pay)
	mux.Handle("GET /live", app.Live(s.node, hung))
	mux.Handle("GET /ready", app.Ready(s.node))
	mux.Handle("GET /metrics", promhttp.HandlerFor(numbers, promhttp.HandlerOpts{}))
	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", page))
	server := &http.Server{Addr: cmp.Or(getenv("HTTP"), "127.0.0.1:8080"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	slog.Info("serving", "address", server.Addr)
	return app.Serve(ctx, s.node, server, s.remind, func(ctx context.Context) error {
		return election.Run(ctx, s.node, "exporter", s.export, election.Value(server.Addr), watched)
	})
}

// operator allows backups, membership changes and the dashboard's other actions to requests with the token, and to none if
// it is empty. An application asks its own access control instead.
func operator(token string) func(*http.Request, dashboard.Action) error {
	return func(r *http.Request, a dashboard.Action) error {
		if token == "" {
			return errors.New("the service was started without OPERATOR_TOKEN")
		}
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			return errors.New(`the token is missing or wrong: set QUORUMLOCK_HEADER="Authorization: Bearer $OPERATOR_TOKEN"`)
		}
		slog.Info("operator", "action", string(a.Kind), "replica", a.Replica, "name", a.Name, "by", a.By, "reason", a.Reason)
		return nil
	}
}

type service struct {
	node   *quorumlock.Node
	ledger *sql.DB
	fence  *sqlfence.Fence // refuses whoever held a lock once, and does not know yet that another has it
}

func (s *service) openLedger(ctx context.Context, path string) (err error) {
	if s.fence, err = sqlfence.New(sqlfence.SQLite); err != nil {
		return err
	}
	s.ledger, err = sql.Open("sqlite", "file:"+path+"?_pragma=busy_timeout(10000)&_txlock=immediate")
	if err != nil {
		return err
	}
	_, err = s.ledger.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS payments (invoice TEXT PRIMARY KEY, token INTEGER NOT NULL)`)
	return errors.Join(err, s.fence.CreateTable(ctx, s.ledger))
}

// pay pays an invoice once, whichever processes are asked to, and however often.
func (s *service) pay(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	invoice, paid := "invoice/"+r.PathValue("number"), fencing.Token(0)
	err := s.node.Do(ctx, invoice, func(ctx context.Context, token fencing.Token) error {
		tx, err := s.ledger.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := s.fence.Admit(ctx, tx, invoice, token); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `INSERT OR IGNORE INTO payments VALUES (?, ?)`, invoice, int64(token)); err != nil {
			return err
		}
		if err := tx.QueryRowContext(ctx, `SELECT token FROM payments WHERE invoice = ?`, invoice).Scan(&paid); err != nil {
			return err
		}
		return tx.Commit()
	})
	if err != nil {
		http.Error(w, err.Error(), app.HTTPStatus(err))
		return
	}
	fmt.Fprintf(w, "%s is paid, with fencing token %s\n", invoice, paid)
}

// export runs on one of the processes. When that one ends, another takes over.
func (s *service) export(ctx context.Context, term *election.Term) error {
	slog.Info("this process exports", "token", term.Token())
	<-ctx.Done() // an application exports until then, and sends the token with every write
	return nil
}

// remind does something each minute, on one of the processes.
func (s *service) remind(ctx context.Context) error {
	for {
		planned := time.Now().Truncate(time.Minute).Add(time.Minute)
		select {
		case <-time.After(time.Until(planned)):
		case <-ctx.Done():
			return nil
		}
		if mine, err := s.node.ClaimTime(ctx, "reminders", planned); err != nil {
			slog.Warn("no reminders", "planned", planned, "err", err)
		} else if mine {
			slog.Info("sending reminders", "planned", planned)
		}
	}
}
