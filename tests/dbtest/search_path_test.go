package dbtest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// postgresWith returns a client of d's database whose sessions have these settings.
func (d *database) postgresWith(t *testing.T, settings map[string]string) *database {
	config, err := pgx.ParseConfig(cmp.Or(os.Getenv("QUORUMLOCK_TEST_POSTGRES"), localPostgres))
	must(t, err)
	config.RuntimeParams = settings
	client := *d
	client.DB = stdlib.OpenDB(*config)
	t.Cleanup(func() { _ = client.Close() })
	return &client
}

// newSchema returns the quoted name of a schema that is dropped after the test.
func (d *database) newSchema(t *testing.T) string {
	name := fmt.Sprintf(`"Schema's %d %d"`, os.Getpid(), tables.Add(1))
	d.exec(t, "CREATE SCHEMA "+name)
	t.Cleanup(func() {
		_, err := d.ExecContext(context.Background(), "DROP SCHEMA "+name+" CASCADE")
		must(t, err)
	})
	return name
}

// withTableIn returns a client that sees only the schema, where it has admitted the tokens.
func (d *database) withTableIn(t *testing.T, schema string, tokens map[string]fencing.Token) *database {
	client := d.postgresWith(t, map[string]string{"search_path": schema})
	must(t, d.fence.CreateTable(t.Context(), client.DB))
	for resource, token := range tokens {
		must(t, client.admit(t, resource, token))
	}
	return client
}

// creators create the table for a client with these settings.
var creators = map[string]func(t *testing.T, d *database, settings map[string]string) error{
	"CreateTable": func(t *testing.T, d *database, settings map[string]string) error {
		return d.fence.CreateTable(testenv.Within(t, 30*time.Second), d.postgresWith(t, settings).DB)
	},
	"CreateTablePgx": func(t *testing.T, d *database, settings map[string]string) error {
		client := d.viaPgx(t, func(config *pgx.ConnConfig) { config.RuntimeParams = settings })
		return sqlfence.CreateTablePgx(testenv.Within(t, 30*time.Second), d.fence, client.pool)
	},
}

func TestEarlierSchemaGetsNoSecondTable(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	first, second := d.newSchema(t), d.newSchema(t)
	oldPath := d.withTableIn(t, second, nil)
	settings := map[string]string{"search_path": first + "," + second}
	for name, create := range creators {
		require.NoError(t, create(t, d, settings), name)
	}
	newPath := d.postgresWith(t, settings)
	migration := fstest.MapFS{"1_fence.sql": {Data: []byte("-- +goose Up\n" + d.fence.Schema() + ";\n")}}
	provider, err := goose.NewProvider(goose.DialectPostgres, newPath.DB, migration)
	must(t, err)
	_, err = provider.Up(t.Context())
	must(t, err)

	must(t, oldPath.admit(t, "a", 34))
	refused(t, newPath.admit(t, "a", 33), "a", 33, 34)
	must(t, newPath.admit(t, "a", 35))
	refused(t, oldPath.admit(t, "a", 34), "a", 34, 35)
}

func TestCreateTableRecoversHiddenTokens(t *testing.T) {
	for name, create := range creators {
		t.Run(name, func(t *testing.T) {
			d := openPostgres(t, pgx.QueryExecModeCacheStatement)
			first, second, third := d.newSchema(t), d.newSchema(t), d.newSchema(t)
			visible := d.withTableIn(t, first, map[string]fencing.Token{"lower": 10, "higher": 50})
			d.withTableIn(t, second, map[string]fencing.Token{"lower": 20, "higher": 20, "missing": 30})
			d.withTableIn(t, third, map[string]fencing.Token{"lower": 15, "missing": 40})
			d.withTableIn(t, d.newSchema(t), map[string]fencing.Token{"lower": 99}) // another application's

			// Several pods start at once, beside a holder whose row needs no change.
			holder := visible.begin(t, sql.LevelDefault)
			must(t, d.fence.Admit(t.Context(), holder, "higher", 50))
			settings := map[string]string{"search_path": first + ",absent," + second + "," + third, "default_transaction_isolation": "serializable"}
			var pods sync.WaitGroup
			for range 4 {
				pods.Go(func() { assert.NoError(t, create(t, d, settings)) })
			}
			pods.Wait()
			must(t, holder.Commit())

			for resource, want := range map[string]fencing.Token{"lower": 20, "higher": 50, "missing": 40} {
				refused(t, visible.admit(t, resource, 1), resource, 1, want)
			}
		})
	}
}

func (d *database) skipAsSuperuser(t *testing.T) {
	var isSuperuser bool
	must(t, d.QueryRow("SELECT current_setting('is_superuser')::boolean").Scan(&isSuperuser))
	if isSuperuser {
		t.Skip("a superuser can write every table")
	}
}

func TestCreateTableIgnoresAHiddenTableThatTheRoleCannotWrite(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	d.skipAsSuperuser(t)
	own, other := d.newSchema(t), d.newSchema(t)
	visible := d.withTableIn(t, own, nil)
	d.withTableIn(t, other, map[string]fencing.Token{"a": 99}).exec(t, "REVOKE INSERT ON "+d.quote(d.table)+" FROM CURRENT_USER")
	must(t, creators["CreateTable"](t, d, map[string]string{"search_path": own + "," + other}))
	must(t, visible.admit(t, "a", 1))
}

func TestCreateTableRefusesATableThatTheRoleCannotUse(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	d.skipAsSuperuser(t)
	own, other := d.newSchema(t), d.newSchema(t)
	owner, settings := d.withTableIn(t, other, nil), map[string]string{"search_path": own + "," + other}
	for _, privilege := range []string{"SELECT", "INSERT", "UPDATE"} {
		owner.exec(t, "REVOKE "+privilege+" ON "+d.quote(d.table)+" FROM CURRENT_USER")
		for name, create := range creators {
			require.ErrorContains(t, create(t, d, settings), "grant SELECT, INSERT and UPDATE", "%s without %s", name, privilege)
		}
		owner.exec(t, "GRANT "+privilege+" ON "+d.quote(d.table)+" TO CURRENT_USER")
	}
	must(t, creators["CreateTable"](t, d, settings))
}

func TestCreateTableBesideAnUnrelatedTable(t *testing.T) {
	for _, columns := range []string{"id int", "resource text, token text"} {
		d := openPostgres(t, pgx.QueryExecModeCacheStatement)
		own, other := d.newSchema(t), d.newSchema(t)
		d.exec(t, "CREATE TABLE "+other+"."+d.quote(d.table)+" ("+columns+")")
		settings := map[string]string{"search_path": own + "," + other}
		for name, create := range creators {
			require.ErrorContains(t, create(t, d, settings), "sqlfence.Table(", name)
		}
		d.withTableIn(t, own, nil)
		for name, create := range creators {
			require.NoError(t, create(t, d, settings), name)
		}
	}
}

func TestCreateTablePgxInASerializableTransaction(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	first, second := d.newSchema(t), d.newSchema(t)
	d.withTableIn(t, second, map[string]fencing.Token{"a": 20})
	for _, path := range []string{first, first, first + "," + second} { // no table, one and two
		pool := d.viaPgx(t, func(config *pgx.ConnConfig) { config.RuntimeParams = map[string]string{"search_path": path} }).pool
		must(t, pgx.BeginTxFunc(t.Context(), pool, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(tx pgx.Tx) error {
			return sqlfence.CreateTablePgx(t.Context(), d.fence, tx)
		}))
	}
	refused(t, d.withTableIn(t, first, nil).admit(t, "a", 1), "a", 1, 20)
}

// withoutPLpgSQL stands for a role that may not use the language, since only a superuser can revoke that privilege.
type withoutPLpgSQL struct{ *pgxpool.Pool }

func (p withoutPLpgSQL) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	if strings.Contains(query, "DO $$") {
		return pgconn.CommandTag{}, errors.New("permission denied for language plpgsql")
	}
	return p.Pool.Exec(ctx, query, args...)
}

func TestCreateTableNeedsNoPLpgSQL(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	settings := map[string]string{"search_path": d.newSchema(t)}
	pool := d.viaPgx(t, func(config *pgx.ConnConfig) { config.RuntimeParams = settings }).pool
	for range 2 { // the table exists the second time
		must(t, sqlfence.CreateTablePgx(t.Context(), d.fence, withoutPLpgSQL{pool}))
		must(t, d.postgresWith(t, settings).admit(t, "a", 1))
	}
}

func TestDocumentedRecoveryOfTwoTablesOutlastsCreateTable(t *testing.T) {
	const floor, foreign = 1796000000000042, 4000000000000000
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	first, second := d.newSchema(t), d.newSchema(t)
	visible, hidden := d.withTableIn(t, first, nil), d.withTableIn(t, second, map[string]fencing.Token{"a": foreign})
	startPod := func() { must(t, creators["CreateTable"](t, d, map[string]string{"search_path": first + "," + second})) }
	startPod()
	for _, table := range []*database{hidden, visible} {
		refused(t, visible.admit(t, "a", floor+1), "a", floor+1, foreign)
		must(t, table.runScript(t, d.documented(t, "FENCING.md", 3)[2]))
		startPod()
	}
	refused(t, visible.admit(t, "a", floor-1), "a", floor-1, floor)
	must(t, visible.admit(t, "a", floor+1))
}
