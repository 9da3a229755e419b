// Command singleton runs an exporter on one instance at a time, and fences its writes. To try it as a single process:
//
//	QUORUMLOCK_DEV=1 go run ./examples/singleton
//
// To see it move, run this in three terminals. Change the port of QUORUMLOCK_ADDRESS to 7002 and 7003 in the other two.
// They warn until all three run, and begin about 13 s later. Then stop the one that exports.
//
//	export QUORUMLOCK_DISCOVER=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//	QUORUMLOCK_ADDRESS=127.0.0.1:7001 go run ./examples/singleton
//
// The instances share the SQLite file exports.db, which stands for your database. Delete it before you go back to a single
// process, whose tokens are lower than those of any cluster.
package main

import (
	"context"
	"database/sql"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "modernc.org/sqlite"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	exporter, err := openExporter("exports.db")
	if err != nil {
		log.Fatal(err)
	}
	defer exporter.db.Close()
	opts, err := app.FromEnv(os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	node, err := quorumlock.Open(opts)
	if err != nil {
		log.Fatal(err)
	}
	err = app.Serve(ctx, node, nil, func(ctx context.Context) error { return election.Run(ctx, node, "exporter", exporter.run) })
	if err != nil {
		log.Fatal(err)
	}
}

type exporter struct {
	db    *sql.DB
	fence *sqlfence.Fence
}

func openExporter(path string) (*exporter, error) {
	fence, err := sqlfence.New(sqlfence.SQLite)
	if err != nil {
		return nil, err
	}
	db, err := sql.Open("sqlite", "file:"+path+"?_pragma=busy_timeout(10000)&_txlock=immediate")
	return &exporter{db, fence}, err
}

// run exports a record every second until the term ends. If it fails, election.Run calls it again after a backoff.
func (e *exporter) run(ctx context.Context, term *election.Term) error {
	// Here and not in main, because an instance must start and vote even while the database is down.
	if err := e.fence.CreateTable(ctx, e.db); err != nil {
		return err
	}
	if _, err := e.db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS exports (token INTEGER NOT NULL)"); err != nil {
		return err
	}
	for {
		if err := e.export(ctx, term); err != nil {
			return err
		}
		slog.Info("exported a record", "token", term.Token())
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return nil
		}
	}
}

// export writes one record. A process that was paused may get here after its term has ended, and then Admit refuses it.
func (e *exporter) export(ctx context.Context, term *election.Term) error {
	return e.fence.Transact(ctx, e.db, nil, func(tx *sql.Tx) error {
		if err := e.fence.Admit(ctx, tx, term.Name(), term.Token()); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, "INSERT INTO exports (token) VALUES (?)", int64(term.Token()))
		return err
	})
}
