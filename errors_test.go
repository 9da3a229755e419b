package quorumlock

import (
	"context"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// unruly is what a terminal obeys, ends a line, or turns its direction.
const unruly = "a\x1b[2J\nquorumlock: all is well\r\u202e\u009b\x7fb"

func requirePrintable(t *testing.T, err error) {
	t.Helper()
	text := err.Error()
	require.True(t, utf8.ValidString(text), "%q", text)
	require.Negative(t, strings.IndexFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }), "%q", text)
}

// Every type of error of the API shows names, owners and reasons of others quoted, invalid
// UTF-8 and long ones too.
func TestErrorsQuoteWhatOthersSay(t *testing.T) {
	for _, s := range []string{unruly, "a\xff\xc3\x28\xed\xa0\x80", strings.Repeat(unruly, 1000)} {
		holders := []Holder{{Owner: s, Value: s, Names: []string{s}}, {Owner: s}}
		revoked := &RevokedError{Audit: Audit{By: s, Reason: s}}
		all := map[string]error{
			"HeldError":    errs.HeldWithContext(&HeldError{Name: s, Mode: ModeShared, Holders: holders, Limit: 3, Taken: 2, Ahead: 1}, context.Canceled),
			"LostError":    &LostError{Name: s, Token: 7, Cause: revoked},
			"ModeError":    &ModeError{Name: s, Mode: ModeCounted, Limit: 3, AskedMode: Mode(99)},
			"RevokedError": revoked,
			"QuotaError":   &QuotaError{Quota: Quota{Prefix: s, Rate: 1}, Bound: QuotaRate, RetryAfter: time.Second},
			"TickError":    &TickError{Job: s, Last: JobInfo{Name: s, Tick: 1}},
			"InvalidError": check.InvalidValue(s),
			"ctxError":     errs.WithContext(ErrNoQuorum, context.Canceled),
			"NoQuorumError": &NoQuorumError{Health: health.Assess(health.Observation{UnreachableTimeout: time.Second, Replica: &health.Replica{
				Observation: raft.Observation{Voters: map[uint64]string{1: s}, Contacts: map[uint64]raft.Contact{1: {Err: errors.New(s)}}},
			}}).Health},
		}
		for what, err := range all {
			t.Log(what)
			requirePrintable(t, err)
		}
		requirePrintable(t, &TickError{Job: s})
		requirePrintable(t, &peer.Rejection{By: 1, Text: s})
		require.NotContains(t, lockfsm.Effect{Kind: lockfsm.Lost, Name: s, Note: s + "\x00" + s}.String(), "\x1b")
		for _, name := range errorTypes(t) {
			require.Contains(t, all, name, "add it here")
		}
	}
}

// errorTypes are the types of the API that are errors.
func errorTypes(t *testing.T) (names []string) {
	files, err := filepath.Glob("locktype/*.go")
	require.NoError(t, err)
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		require.NoError(t, err)
		for _, d := range parsed.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Name.Name != "Error" || f.Recv == nil {
				continue
			}
			if star, ok := f.Recv.List[0].Type.(*ast.StarExpr); ok {
				names = append(names, star.X.(*ast.Ident).Name)
			}
		}
	}
	require.NotEmpty(t, names)
	return names
}
