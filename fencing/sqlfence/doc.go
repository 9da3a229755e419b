// Package sqlfence lets a SQL database reject writes from a holder that lost its lock. It admits a fencing token inside
// the transaction that writes.
//
//	return fence.Transact(ctx, db, nil, func(tx *sql.Tx) error {
//		if err := fence.Admit(ctx, tx, "invoice/4711", token); err != nil {
//			return err // matches fencing.ErrStale if a newer token was admitted
//		}
//		return pay(ctx, tx) // reads, decides and writes in tx
//	})
//
// For a transaction of pgx, call [AdmitPgx] instead. What this page says of Admit in PostgreSQL applies to it too.
//
// One table holds the highest admitted token per resource. Admit raises that token, and locks the resource's row until
// tx ends. As a result:
//
//   - The token and the writes of tx are committed or rolled back together.
//   - Between the check and the end of tx, a transaction that tries to admit a newer token waits. So once a newer token
//     has been admitted, no transaction with an older one can commit, however early it began.
//   - Transactions for different resources do not wait for each other.
//
// # Admit first
//
// Call Admit before tx reads anything that its writes depend on. No older holder can change what tx reads after Admit:
// either that holder has already committed, and tx sees its writes, or it is rejected. If tx reads from a snapshot that
// is older than such a commit, Admit fails. A value read before Admit may be out of date, and a decision based on it is
// not protected.
//
// Every transaction that writes to the resource must call Admit. Other writes are not fenced.
//
// # Isolation levels, waiting and deadlocks
//
// The guarantee holds at every isolation level of the databases. The levels differ in the errors with which they report
// a conflict between transactions. Except for [ErrOutdatedSnapshot], these are the driver's own errors, wrapped. None
// matches fencing.ErrStale. After any of them, roll back, and retry while you hold the lock:
//
//   - PostgreSQL reports no conflict at read committed: Admit waits for the row and then checks its newest version. At
//     repeatable read and serializable, it reports SQLSTATE 40001 if the row changed after tx's snapshot was taken. At
//     serializable, Commit may also fail with 40001: only a Commit that returned nil has written.
//   - In MySQL and MariaDB, Admit checks the newest row at every level. At repeatable read, which is the default, it
//     returns ErrOutdatedSnapshot if another transaction admitted a token for the resource and committed after tx's
//     snapshot was taken. The server reports error 1205 after innodb_lock_wait_timeout (50 s by default), and keeps the
//     transaction open: roll it back yourself. It reports error 1213 for a deadlock, which can also occur when two
//     transactions race to insert the row of a new resource. MariaDB with innodb_snapshot_isolation reports error 1020
//     where PostgreSQL reports 40001.
//   - SQLite has one writer at a time. Admit waits for it until the busy
//     timeout ends, then fails with SQLITE_BUSY. It fails at once if tx has
//     read before and another transaction wrote since, so begin with Admit.
//
// In PostgreSQL the first statement of tx takes its snapshot. A transaction that admits tokens for several resources
// can therefore get a conflict on the second Admit, although it has read nothing. Read committed has no such conflicts.
//
// In MySQL and MariaDB at repeatable read, the first plain SELECT of tx takes its snapshot. Admit checks for an
// outdated snapshot with such a SELECT, after it has locked the resource's row. It skips that SELECT if it can prove
// that tx has no snapshot yet, so the Admit calls at the start of tx do not create one. For the proof, Admit sets a
// savepoint named quorumlock_sqlfence, and reads counters with SHOW SESSION STATUS. In these cases the proof fails, so
// Admit runs the SELECT, which takes the snapshot:
//
//   - tx used a table before its first Admit, including by a write or SELECT FOR UPDATE;
//   - tx ran any statement between two Admit calls;
//   - the server does not report the status counter Handler_savepoint.
//
// Once Admit has taken the snapshot, a plain SELECT misses all later commits, even under a row lock that tx takes
// afterward. A further Admit can also get a conflict. To avoid both problems, make all Admit calls first, or read with
// FOR UPDATE, or use read committed. If tx must lock any of your application's rows before Admit, lock every row that
// tx needs before Admit, and none after it. The snapshot is then newer than all of those locks. No other goroutine may
// use tx during Admit.
//
// To avoid deadlocks, transactions that admit tokens for several resources must all use the same order, such as sorted
// by name. Only the database's timeout and ctx bound the wait. An open transaction makes the next holder wait.
//
// # A holder that dies in a transaction
//
// A dead machine does not close its connections, so its transaction keeps the row locked. The database therefore rolls
// back a fenced transaction whose client has been silent for 45 s: see [IdleTimeout]. In MySQL and MariaDB, that needs a
// transaction from [Fence.Transact]. A live holder can exceed the timeout too, for example in a slow loop over a query's
// rows. It gets the driver's error from its next statement or from Commit, and may retry while it holds the lock.
//
// Admit retries after a long wait, so that a dead holder's waiting transactions do not each hold the
// row for a whole timeout. In MySQL and MariaDB, innodb_lock_wait_timeout limits all attempts together. Other lock and
// statement timeouts apply to each attempt. In PostgreSQL each Admit is a subtransaction, and more than 64 in one
// transaction can slow the server.
//
// # After any error from Admit, roll back
//
// In some databases tx remains usable after a rejection. Do not write with it: that is the stale write that this
// package exists to prevent. A rollback to a savepoint set before Admit undoes the admission, so call Admit again after
// it.
//
// # Limitations
//
// The guarantee needs two things from the database: it must never lose a committed transaction, and its row locks must
// exclude all other writers. A failover that loses commits loses admitted tokens with them. A cluster with several
// writable nodes, such as Galera, does not lock rows across nodes: send the fenced writes to one node. In MySQL and
// MariaDB the table must be InnoDB, as [Fence.Schema] makes it.
//
// # The table
//
// The table has one small row per resource. In MySQL and MariaDB a second row, named CONCAT('sqlfence:', SHA2(resource,
// 256)), holds a change marker. Do not give a resource such a name. The marker changes with each admission that does
// not raise the token, so that Admit can detect an outdated snapshot. It is stored in the token column, and each change
// raises it to at least the resource's token. So if a cleanup deletes all rows whose token is below some value, and
// keeps a resource's token row, it also keeps a marker that was written for that token.
//
// The package never deletes a row. You may delete a resource's rows, and so forget its token, once no transaction for
// it is open and none with an older token can still arrive. [The fencing guide] has a safe procedure.
//
// [The fencing guide]: https://github.com/quorumlock/quorumlock/blob/main/docs/FENCING.md#keep-the-table-small
package sqlfence
