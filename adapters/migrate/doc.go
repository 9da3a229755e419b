// Package migratelock runs the migrations of github.com/golang-migrate/migrate/v4 on one replica at a
// time. All replicas may start at once: the first migrates, and the others find nothing left to do.
//
//	err = migratelock.Do(ctx, node, "migrations/billing", driver, func(driver database.Driver) error {
//		m, err := migrate.NewWithInstance("iofs", files, "billing", driver)
//		if err != nil {
//			return err
//		}
//		return m.Up()
//	})
//
// The lock works with every database, also with those for whose drivers migrate has no lock between
// processes, such as SQLite. It replaces the driver's own lock, and is waited for as long as ctx allows.
// Migrate.LockTimeout does not apply to it.
//
// # Behind a connection pooler
//
// Do takes no advisory lock, so it works behind PgBouncer in transaction mode. But migrate's drivers for
// PostgreSQL take one while they are opened, which Do cannot prevent. Behind such a pooler it may stay held,
// and the next replica then hangs in Open or WithInstance. Of these drivers, only database/pgx can do without:
// give it x-lock-strategy=table. That lock fails instead of waiting, so open the driver under this one:
//
//	url := "pgx4://billing@pgbouncer:6432/billing?x-lock-strategy=table&prefer_simple_protocol=true"
//	err = node.Do(ctx, "migrations/billing", func(context.Context, fencing.Token) (err error) {
//		driver, err = database.Open(url)
//		return err
//	})
//
// If a process dies during that call, a row may stay in the table schema_lock, and Open returns
// database.ErrLocked until you delete it. Connect database/postgres and database/pgx/v5 directly, or through
// a pool in session mode.
//
// # What happens when
//
//   - ctx ends in the wait queue: Do returns an error that matches ctx's, and nothing was run.
//   - ctx ends, or the lock is lost, while migrations run: the one under way runs to its end and is
//     recorded. No other begins. The error matches ctx's, or quorumlock.ErrLost.
//   - The process dies: another replica gets the lock within the session's TTL. If a migration was under
//     way, the database is marked dirty, and every replica gets migrate.ErrDirty until a person has
//     looked at it and called Migrate.Force.
//
// The same mark protects a migration that outlives its lock: other replicas refuse to go on while it runs.
//
// # What is not promised
//
// The lock is checked before each migration, and the database does not check a token. A process that is
// stopped just between that check and the mark, for longer than its lease, may run a migration again that
// another replica has run meanwhile.
//
// Whoever migrates without Do, such as migrate's own command, is not kept out. On a direct connection, fn can
// call Lock and Unlock of the original driver around its work. That keeps them out, and covers the stopped
// process too.
package migratelock
