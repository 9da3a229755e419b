// Package poolertest tests sqlfence and the migration adapters against PostgreSQL behind PgBouncer in transaction mode.
//
// The tests start both servers, from Debian's postgresql and pgbouncer. They are skipped if one is missing, unless
// QUORUMLOCK_TEST_SERVERS=1 is set.
package poolertest
