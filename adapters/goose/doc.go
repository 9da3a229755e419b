// Package gooselock runs the migrations of github.com/pressly/goose/v3 on one replica at a time. All
// replicas may start at once: the first migrates, and the others find nothing left to do.
//
//	store, err := database.NewStore(goose.DialectPostgres, goose.DefaultTablename)
//	provider, err := gooselock.NewProvider(node, "migrations/billing", store, db, files)
//	results, err := provider.Up(ctx)
//
// The lock works with every database that goose supports, and behind a connection pooler, which breaks PostgreSQL's
// advisory locks. Every method that accesses the database takes the lock, except HasPending and GetVersions. So Status
// waits for a migration in progress to finish.
//
// # Failure handling
//
//   - ctx ends while waiting for the lock: the call returns an error that matches ctx's error, and runs nothing.
//   - The lock is lost while a migration runs: the migration is rolled back, and the error matches quorumlock.ErrLost.
//     Earlier migrations remain applied.
//   - The process dies: the database rolls the migration back, and another replica gets the lock within the
//     session's TTL.
//
// # Limitations
//
// A migration marked NO TRANSACTION cannot be rolled back, nor can one in MySQL, which commits at each schema change.
// If the lock is lost during such a migration, it runs to completion, but is not recorded in goose's version table.
//
// When the lock is lost, this package's provider does not cancel the running statement of any migration. So for long
// migrations, call Up on a plain goose.Provider inside quorumlock.Node.Do, whose context cancels the statement in
// progress.
//
// With goose.WithDisableVersioning, goose offers no hook before a commit, so a transaction in progress when the lock is
// lost still commits. Once the loss is detected, the provider closes its connection, which waits for that transaction.
// No further transaction or SQL statement starts on it, and the error matches quorumlock.ErrLost. Go migrations without
// a transaction do not use that connection, and still run. For a rollback, use a plain goose.Provider inside
// quorumlock.Node.Do.
//
// The lock is checked just before a migration is committed, and the database does not check a fencing token. A process
// that is suspended between the check and the commit for longer than its lease may commit a migration that another
// replica has run meanwhile.
package gooselock
