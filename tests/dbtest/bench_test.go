package dbtest

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
)

// BenchmarkFence times a transaction with one admission and one write, and a check by the guard. No option is set.
func BenchmarkFence(b *testing.B) {
	run := func(name string, call func() error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(b, call())
			}
		})
	}
	ctx := b.Context()
	postgres := openPostgres(b, pgx.QueryExecModeCacheStatement)
	run("PostgreSQL/Admit", func() error { return postgres.fenced(ctx, postgres.fence, 1, nil) })
	run("PostgreSQL/Guard", func() error { return postgres.fence.Guard(postgres.DB).Admit(ctx, "a", 1) })
	client := postgres.viaPgx(b, nil)
	run("PostgreSQL/AdmitPgx", func() error { return client.fencedPgx(ctx, client.fence, "a", 1) })
	maria := openMySQL(b, func(*mysql.Config) {})
	run("MySQL/Admit", func() error { return maria.fenced(ctx, maria.fence, 1, nil) })
	run("MySQL/Guard", func() error { return maria.fence.Guard(maria.DB).Admit(ctx, "a", 1) })
}
