package dbtest

import (
	"database/sql"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var sqlSnippet = regexp.MustCompile("(?s)```sql\n(.*?)```")

// documented returns the SQL snippets of a page, for the table of d.fence. The page must have exactly want of them.
func (d *database) documented(t *testing.T, page string, want int) (snippets []string) {
	text, err := os.ReadFile("../../docs/" + page)
	must(t, err)
	names := strings.NewReplacer(sqlfence.DefaultTable+"_old", d.quote(d.table+"_old"), sqlfence.DefaultTable, d.quote(d.table))
	t.Cleanup(func() { d.drop(t, d.table+"_old") })
	for _, match := range sqlSnippet.FindAllStringSubmatch(string(text), -1) {
		snippets = append(snippets, names.Replace(match[1]))
	}
	require.Len(t, snippets, want)
	return snippets
}

func (d *database) runScript(t *testing.T, script string) error {
	for statement := range strings.SplitSeq(script, ";") {
		if strings.TrimSpace(statement) == "" {
			continue
		}
		if _, err := d.ExecContext(t.Context(), statement); err != nil {
			return err
		}
	}
	return nil
}

func (d *database) rows(t *testing.T) (n int) {
	must(t, d.QueryRowContext(t.Context(), "SELECT count(*) FROM "+d.quote(d.table)).Scan(&n))
	return n
}

func TestDocumentedCleanupDeletesOnlyUnchangedRows(t *testing.T) {
	on(t, func(t *testing.T, d *database) {
		steps := d.documented(t, "FENCING.md", 3)
		must(t, d.admit(t, "unchanged", 50))
		must(t, d.admit(t, "raised", 10))
		must(t, d.runScript(t, steps[0]))
		must(t, d.admit(t, "raised", 21)) // the holder of 20 is a new process, and may only be paused
		must(t, d.admit(t, "new", 31))
		must(t, d.runScript(t, steps[1]))
		refused(t, d.admit(t, "raised", 20), "raised", 20, 21)
		refused(t, d.admit(t, "new", 30), "new", 30, 31)
		must(t, d.admit(t, "unchanged", 49)) // this is why the old processes must have exited

		require.GreaterOrEqual(t, d.rows(t), 3)
		must(t, d.runScript(t, steps[0]))
		must(t, d.runScript(t, steps[1]))
		require.Zero(t, d.rows(t), "the change markers of MySQL go too")
	})
}

func TestDocumentedCleanupKeepsARowThatChangesMeanwhile(t *testing.T) {
	test := func(t *testing.T, d *database, awaitWaiter func(*testing.T)) {
		steps := d.documented(t, "FENCING.md", 3)
		must(t, d.admit(t, "a", 10))
		must(t, d.runScript(t, steps[0]))
		writer := d.begin(t, sql.LevelDefault)
		must(t, d.fence.Admit(t.Context(), writer, "a", 21))
		deleted := make(chan error, 1)
		go func() { deleted <- d.runScript(t, steps[1]) }()
		awaitWaiter(t)
		must(t, writer.Commit())
		must(t, <-deleted)
		refused(t, d.admit(t, "a", 20), "a", 20, 21)
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		d := openPostgres(t, pgx.QueryExecModeCacheStatement)
		test(t, d, d.awaitWaiter)
	})
	t.Run("MySQL", func(t *testing.T) {
		d := openMySQL(t, func(*mysql.Config) {})
		test(t, d, func(t *testing.T) {
			testenv.Eventually(t, "the deletion has begun", func() (hasBegun bool) {
				const query = "SELECT count(*) > 0 FROM information_schema.processlist WHERE state <> '' AND info LIKE ?"
				must(t, d.QueryRowContext(t.Context(), query, "%DELETE FROM `"+d.table+"`%").Scan(&hasBegun))
				return hasBegun
			})
		})
	})
}

func TestDocumentedRecoveryLowersOnlyForeignTokens(t *testing.T) {
	const raised, foreign = 1796000000000042, 4000000000000000
	on(t, func(t *testing.T, d *database) {
		must(t, d.admit(t, "a", foreign))
		must(t, d.admit(t, "a", foreign)) // sets the change marker of MySQL
		must(t, d.admit(t, "highest", sqlfence.MaxToken))
		must(t, d.admit(t, "own", raised+5))
		must(t, d.runScript(t, d.documented(t, "FENCING.md", 3)[2]))
		for _, resource := range []string{"a", "highest"} {
			refused(t, d.admit(t, resource, raised-1), resource, raised-1, raised)
			must(t, d.admit(t, resource, raised))
		}
		refused(t, d.admit(t, "own", raised+4), "own", raised+4, raised+5)
	})
}

// The cluster's own tokens may have passed the token that the operator takes for a foreign one.
func TestDocumentedRecoveryKeepsTokensNearTheFloor(t *testing.T) {
	const floor = 1796000000000042
	on(t, func(t *testing.T, d *database) {
		must(t, d.admit(t, "own", floor+100))
		recovery := d.documented(t, "FENCING.md", 3)[2]
		for _, foreign := range []int64{floor - 1, floor, floor + 50} {
			must(t, d.runScript(t, strings.ReplaceAll(recovery, "4000000000000000", strconv.FormatInt(foreign, 10))))
			refused(t, d.admit(t, "own", floor+99), "own", floor+99, floor+100)
		}
	})
}
