// Package gooselock runs the migrations of github.com/pressly/goose/v3 on one replica at a time. All
// replicas may start at once: the first migrates, and the others find nothing left to do.
//
//	store, err := database.NewStore(goose.DialectPostgres, goose.DefaultTablename)
//	provider, err := gooselock.NewProvider(node, "migrations/billing", store, db, files)
//	results, err := provider.Up(ctx)
//
// The lock works with every database that goose knows, and behind a connection pooler, which breaks the
// advisory locks of PostgreSQL. Every method that looks at the database takes it, except HasPending and
// GetVersions: so Status waits until a migration under way has ended.
//
// # What happens when
//
//   - ctx ends in the wait queue: the call returns an error that matches ctx's, and nothing was run.
//   - The lock is lost while a migration runs: the migration is rolled back, and the error matches
//     quorumlock.ErrLost. Those before it remain applied.
//   - The process dies: the database rolls the migration back, and another replica gets the lock within the
//     session's TTL.
//
// # What is not promised
//
// A migration marked NO TRANSACTION, or any in MySQL, which commits at each change of a table, cannot be
// rolled back. If the lock is lost meanwhile, it runs to its end without being recorded. For long ones, call
// Up of a plain goose.Provider within quorumlock.Node.Do, whose context cancels the statement under way.
//
// With goose.WithDisableVersioning, goose offers no hook before a commit, so the migration under way at a
// loss is not rolled back. The provider's connection is closed as soon as the loss is noticed, after which no
// transaction or SQL statement begins on it, and the error matches quorumlock.ErrLost. Go migrations without a
// transaction do not use that connection, and still run. For a rollback, use a plain goose.Provider within
// quorumlock.Node.Do.
//
// The lock is checked just before a migration is committed, and the database does not check a token. A
// process that is stopped between the two, for longer than its lease, may commit a migration that another
// replica has run meanwhile.
package gooselock
