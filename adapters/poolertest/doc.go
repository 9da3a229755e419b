// Package poolertest tests the migration adapters against PostgreSQL behind PgBouncer in transaction mode. It is a
// separate module so that users of an adapter do not depend on the drivers.
//
// The tests start both servers, from Debian's postgresql and pgbouncer. They are skipped if one is missing, unless
// QUORUMLOCK_TEST_SERVERS=1 is set.
package poolertest
