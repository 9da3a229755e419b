// Package dbtest tests fencing/sqlfence against real databases. It is a separate module so that users of the library do
// not depend on the drivers.
//
// The SQLite tests always run. The PostgreSQL and MariaDB tests connect to QUORUMLOCK_TEST_POSTGRES (a URL) and
// QUORUMLOCK_TEST_MYSQL (a DSN), or else to the default addresses of services.sh. They are skipped if no server runs at
// those defaults.
//
//	eval "$(./services.sh)" && go test ./...
package dbtest
