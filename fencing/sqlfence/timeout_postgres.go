package sqlfence

import (
	"context"
	"database/sql"
	"strings"

	"github.com/quorumlock/quorumlock/fencing"
)

// setTimeoutsPostgreSQL lowers settings until the transaction ends, so none reaches the connection's next user. It
// skips those that the server lacks. Zero means no limit.
//
// The server's idle timer does not run while it sends a result or waits for the rest of a request. The TCP settings
// cover those states. On Linux tcp_user_timeout overrides the keepalive count, so it must not exceed the time that the
// session's keepalives allow.
const setTimeoutsPostgreSQL = `SELECT set_config(name, LEAST(NULLIF(present, 0), wanted)::bigint::text, true)
FROM (SELECT current_setting('tcp_keepalives_idle')::bigint, current_setting('tcp_keepalives_interval')::bigint,
	current_setting('tcp_keepalives_count')::bigint OFFSET 0) AS keepalive (idle, pause, probes),
LATERAL (VALUES
	('idle_in_transaction_session_timeout',
		1000 * extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval), %[1]d),
	('tcp_user_timeout', current_setting('tcp_user_timeout', true)::bigint,
		LEAST(%[1]d, CASE WHEN LEAST(idle, pause, probes) > 0 THEN 1000 * (idle + pause * probes) END)),
	('tcp_keepalives_idle', idle, %[2]d),
	('tcp_keepalives_interval', pause, %[3]d)
) AS settings (name, present, wanted) WHERE present >= 0`

// A dead client may have several transactions waiting for the row, and each would hold it for a whole timeout. So an
// upsert that gets the row after a long wait fails, which releases the row, and only a live client repeats it.
// Unlike a short lock_timeout, this does not defeat deadlock detection.
//
// Plain SQL cannot raise an error, but a failed cast quotes its input with every driver and in every language.
const (
	waitedLong              = "sqlfence: retrying after a long lock wait"
	hasWaitedLongPostgreSQL = `clock_timestamp() - statement_timestamp() > interval '%d milliseconds'`
	timedUpsertPostgreSQL   = `WITH admitted AS (%s RETURNING 1)
SELECT CAST(CASE WHEN %s
	THEN '` + waitedLong + `' ELSE count(*)::text END AS bigint) FROM admitted`
)

// admitPostgreSQL sets the timeouts before it locks the row, so that tx never holds the row without them.
func (f *Fence) admitPostgreSQL(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	if _, err := tx.ExecContext(ctx, f.sql.setTimeouts+"; "+setSavepoint); err != nil {
		return err
	}
	var affected int64
	for {
		err := tx.QueryRowContext(ctx, f.sql.timedUpsert, []byte(resource), int64(t)).Scan(&affected)
		if err == nil {
			break
		}
		if !strings.Contains(err.Error(), waitedLong) {
			return err
		}
		if _, err := tx.ExecContext(ctx, "ROLLBACK TO "+setSavepoint); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, "RELEASE "+setSavepoint)
	if affected == 0 {
		return f.staleError(ctx, tx, resource, t)
	}
	return err
}
