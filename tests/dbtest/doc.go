// Package dbtest tests fencing/sqlfence against real databases.
//
// The SQLite tests always run. The PostgreSQL and MariaDB tests connect to QUORUMLOCK_TEST_POSTGRES (a URL) and
// QUORUMLOCK_TEST_MYSQL (a DSN), or else to the default addresses of services.sh. They are skipped if no server runs at
// those defaults. From the repository's root:
//
//	eval "$(fencing/sqlfence/dbtest/services.sh)" && go test ./tests/dbtest
package dbtest
