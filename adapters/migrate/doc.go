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
// The lock works with every database, including those such as SQLite whose migrate drivers have no lock between
// processes. It replaces the driver's own lock. Do waits for it until ctx ends, and Migrate.LockTimeout does not apply.
//
// # Behind a connection pooler
//
// Do takes no advisory lock, so it works behind PgBouncer in transaction mode. But migrate's PostgreSQL drivers take
// one while they are being opened, which Do cannot prevent. Behind such a pooler the advisory lock may stay held, and
// the next replica then hangs in Open or WithInstance. Of these drivers, only database/pgx can avoid it, with
// x-lock-strategy=table. That strategy locks by inserting a row into the table schema_lock, and fails instead of
// waiting if the row exists. So open the driver while you hold the quorumlock lock:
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
// # Failure handling
//
//   - ctx ends while waiting for the lock: Do returns an error that matches ctx's error, and runs nothing.
//   - ctx ends, or the lock is lost, while migrations run: the migration in progress completes and is recorded, and no
//     other starts. The error matches ctx's error or quorumlock.ErrLost.
//   - The process dies: another replica gets the lock within the session's TTL. If a migration was in progress, the
//     database is marked dirty, and every replica gets migrate.ErrDirty until an operator has inspected it and called
//     Migrate.Force.
//
// The dirty flag also protects a migration that outlives its lock: other replicas refuse to proceed while it runs.
//
// # Limitations
//
// The lock is checked before each migration, and the database does not check a fencing token. A process that is
// suspended between that check and setting the dirty flag, for longer than its lease, may repeat a migration that
// another replica has run meanwhile.
//
// The lock does not keep out programs that migrate without Do, such as migrate's own command. On a direct connection,
// the function that you pass to Do can also take the driver's own lock around its work. Do gives that function a
// wrapper of the driver, whose Lock and Unlock do not reach the database. So call Lock and Unlock on the original
// driver, the argument of Do. That keeps such programs out, and also protects against the suspended process.
package migratelock
