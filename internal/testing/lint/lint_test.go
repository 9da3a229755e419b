// Package lint holds the rules of the architecture, as tests. An arrow that a rule
// forbids is a change of the design: argue for it there, and not with an exception.
package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

const module = "github.com/quorumlock/quorumlock"

// mayLink says what else, beside the standard library, a package may import. What
// is not named here may import what go.mod has.
var mayLink = map[string][]string{
	"sessions":               {},
	"queue":                  {},
	"fencing":                {},
	"fencing/sqlfence":       {},
	"fencing/httpfence":      {},
	"internal/state/lockfsm": {},
	"internal/state/wire":    {"github.com/vmihailenco/msgpack/v5"},
	"internal/pkg/logqueue":  {},
	"internal/engine/peer":   {"golang.org/x/sys/unix"},
	"internal/testing/lab":   {"github.com/lni/vfs"},
	"internal/testing/harm":  {"golang.org/x/sys/unix"},

	"internal/testing/subprocess": {},

	"tracing": {"go.opentelemetry.io/otel/attribute", "go.opentelemetry.io/otel/codes", "go.opentelemetry.io/otel/trace",
		"go.opentelemetry.io/otel/trace/noop"}, // the API, and no SDK
	"internal/engine/raftlog": {"github.com/lni/dragonboat/v4/config", "github.com/lni/dragonboat/v4/raftio",
		"github.com/lni/dragonboat/v4/raftpb", "github.com/lni/vfs"}, // what the engine asks of a store, and no more
}

// dragonboat is whose packages only mayRaft may know: the replica, and the log and the disk
// that it is given.
const dragonboat = "github.com/lni/"

var mayRaft = []string{"internal/engine/replica", "internal/engine/datadir", "internal/engine/filter", "internal/engine/osdisk", "internal/engine/raftlog", "internal/testing/lab"}

// pure are the files that are told and never ask: of their answers, all replicas
// must have the same. The state and rules of discovery are pure so that a table can test them.
var pure = []string{
	"internal/state/lockfsm/*.go", "queue/*.go", "sessions/*.go", "internal/state/wire/*.go", "internal/state/nameset/*.go",
	"internal/discovery/rules/*.go", "internal/discovery/state/*.go",
}

// impureImports are what the pure files have no use for.
var impureImports = []string{"os", "net", "log", "math/rand", "crypto/rand", "context", "runtime", "syscall", "testing", "hash/maphash"}

// impureTime is what of package time asks the clock or waits for it.
var impureTime = []string{"Now", "Since", "Until", "After", "AfterFunc", "Sleep", "Tick", "NewTimer", "NewTicker"}

// maySleep are the files that may call time.Sleep, with the reason, beside those
// that run in the bubbles of testing/synctest, where no real time passes. To wait
// for something is none: wait for the event.
var maySleep = map[string]string{
	"election/spread_faults_test.go":              "it runs in bubbles of testing/synctest",
	"election/spread_lists_test.go":               "it runs in bubbles of testing/synctest",
	"election/router/faults_test.go":              "it runs in bubbles of testing/synctest",
	"election/router/router_test.go":              "it runs in bubbles of testing/synctest",
	"election/router/site_test.go":                "it runs in bubbles of testing/synctest",
	"election/spread_load_test.go":                "it runs in bubbles of testing/synctest",
	"election/spread_placement_test.go":           "it runs in bubbles of testing/synctest",
	"election/spread_pods_test.go":                "it runs in bubbles of testing/synctest",
	"internal/testing/simlog/trouble.go":          "it runs in bubbles of testing/synctest",
	"internal/testing/lab/slow_disk.go":           "the delay is the fault",
	"internal/testing/lab/sync_delay.go":          "the delay is the fault",
	"internal/testing/simtest/simtest.go":         "it runs in bubbles of testing/synctest",
	"internal/testing/testcluster/cluster.go":     "it lets simulated time pass",
	"internal/testing/testcluster/node.go":        "it lets simulated time pass",
	"internal/testing/testcluster/membership.go":  "a caller that pauses before it tries again, as real ones do",
	"internal/testing/testenv/replicas.go":        "it polls for a condition",
	"internal/discovery/leader_test.go":           "it runs in bubbles of testing/synctest",
	"internal/discovery/judge_test.go":            "it runs in bubbles of testing/synctest",
	"internal/discovery/erasing_test.go":          "it runs in bubbles of testing/synctest",
	"internal/discovery/recorded_members_test.go": "it runs in bubbles of testing/synctest",
	"election/cron_bench_unix_test.go":            "a benchmark that measures the processor time of a fixed period",
	"remote/machine_test.go":                      "it runs in bubbles of testing/synctest",
	"internal/testing/proctest/child_test.go":     "a process that works in small steps until it is stopped; nothing waits for it",
	"internal/testing/testenv/testenv.go":         "load that leaves the processors to what it is a load on; nothing waits for it",
	"internal/engine/replica/replica_test.go":     "a caller that pauses before it tries again, as real ones do",
}

// A file is one Go file of the tree.
type file struct {
	path string // from the root of the module
	dir  string
	test bool
	set  *token.FileSet
	*ast.File
}

// program reports whether a file is of a program and not of the library.
func (f *file) program() bool {
	return strings.HasPrefix(f.dir, "examples") || strings.HasPrefix(f.dir, "cmd/") ||
		coveredBy([]string{"bench", "internal/testing/soak", "internal/testing/remaining", "tests/torture", "tests/manifesttest", "tests/manifesttest/..."}, f.dir)
}

func parse(name string, src []byte) (*file, error) {
	set := token.NewFileSet()
	f, err := parser.ParseFile(set, name, src, parser.SkipObjectResolution|parser.ParseComments)
	if err != nil {
		return nil, err
	}
	return &file{path: name, dir: path.Dir(name), test: strings.HasSuffix(name, "_test.go"), set: set, File: f}, nil
}

// imports returns the paths of what f imports, and those of this module apart, as
// mayImport has them.
func (f *file) imports() (own, other []string) {
	for _, i := range f.Imports {
		p, _ := strconv.Unquote(i.Path.Value)
		switch rest, ours := strings.CutPrefix(p, module); {
		case ours && rest == "":
			own = append(own, ".")
		case ours && rest[0] == '/':
			own = append(own, rest[1:])
		default:
			other = append(other, p)
		}
	}
	return own, other
}

// at tells where n begins.
func (f *file) at(n ast.Node) string {
	return fmt.Sprintf("%s:%d", f.path, f.set.Position(n.Pos()).Line)
}

// covers reports whether a package is meant by a key of mayImport.
func covers(key, dir string) bool {
	below, all := strings.CutSuffix(key, "...")
	return key == dir || all && strings.HasPrefix(dir, below)
}

func coveredBy(keys []string, dir string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return covers(key, dir) })
}

// A rule returns what is wrong with a file.
type rule func(*file) []string

var rules = map[string]rule{
	"imports point one way":  oneWay,
	"leaves link little":     linksLittle,
	"fencing knows no Raft":  fencingApart,
	"one place for Raft":     raftInReplica,
	"the core is told":       coreIsTold,
	"one door to the rules":  oneDoor,
	"plain statements":       plainStatements,
	"packages are named":     named,
	"wait for the event":     noSleep,
	"test code is for tests": noTestLibraries,
	"a library is silent":    noExit,
	"short is recorded":      shortIsRecorded,
}

func oneWay(f *file) (wrong []string) {
	if f.test {
		return nil
	}
	known := false
	var allowed []string
	for key, list := range mayImport {
		if covers(key, f.dir) && (!known || key == f.dir) {
			known, allowed = true, list
		}
	}
	if !known {
		return []string{fmt.Sprintf("%s: package %s is new: say in mayImport where it stands", f.path, f.dir)}
	}
	own, _ := f.imports()
	for _, p := range own {
		if !coveredBy(allowed, p) {
			wrong = append(wrong, fmt.Sprintf("%s: %s may not import %s", f.path, f.dir, p))
		}
	}
	return wrong
}

func linksLittle(f *file) (wrong []string) {
	allowed, limited := mayLink[f.dir]
	if f.test || !limited {
		return nil
	}
	_, other := f.imports()
	for _, p := range other {
		if strings.Contains(strings.Split(p, "/")[0], ".") && !slices.Contains(allowed, p) {
			wrong = append(wrong, fmt.Sprintf("%s: %s may not import %s", f.path, f.dir, p))
		}
	}
	return wrong
}

// fencingApart goes for tests too: they are part of what a user of fencing builds.
func fencingApart(f *file) (wrong []string) {
	if !covers("fencing", f.dir) && !covers("fencing/...", f.dir) {
		return nil
	}
	own, other := f.imports()
	for _, p := range append(own, other...) {
		if p == "." || strings.HasPrefix(p, dragonboat) || strings.HasPrefix(p, "internal/") {
			wrong = append(wrong, fmt.Sprintf("%s: imports %s", f.path, p))
		}
	}
	return wrong
}

func raftInReplica(f *file) (wrong []string) {
	if slices.Contains(mayRaft, f.dir) {
		return nil
	}
	_, other := f.imports()
	for _, p := range other {
		if strings.HasPrefix(p, dragonboat) {
			wrong = append(wrong, fmt.Sprintf("%s: imports %s: only %v may", f.path, p, mayRaft))
		}
	}
	return wrong
}

func isPure(name string) bool {
	return slices.ContainsFunc(pure, func(pattern string) bool {
		ok, err := path.Match(pattern, name)
		return ok && err == nil
	})
}

func coreIsTold(f *file) (wrong []string) {
	if f.test || !isPure(f.path) {
		return nil
	}
	_, other := f.imports()
	for _, p := range other {
		if slices.ContainsFunc(impureImports, func(bad string) bool { return p == bad || strings.HasPrefix(p, bad+"/") }) {
			wrong = append(wrong, fmt.Sprintf("%s: imports %s", f.path, p))
		}
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			wrong = append(wrong, f.at(n)+": starts a goroutine")
		case *ast.SendStmt:
			wrong = append(wrong, f.at(n)+": sends on a channel")
		case *ast.CallExpr:
			if name, ok := n.Fun.(*ast.Ident); ok && name.Name == "make" && len(n.Args) > 0 {
				if _, ok := n.Args[0].(*ast.ChanType); ok {
					wrong = append(wrong, f.at(n)+": makes a channel")
				}
			}
		case *ast.SelectorExpr:
			if isTime(n, impureTime...) {
				wrong = append(wrong, f.at(n)+": time."+n.Sel.Name)
			}
		}
		return true
	})
	return wrong
}

// oneDoor goes for the root and the roles: package machine has the rules, and shows all others a View.
func oneDoor(f *file) (wrong []string) {
	if f.test || f.dir != "." && !slices.Contains(mayImport[f.dir], "internal/state/...") {
		return nil
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		if n, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := n.X.(*ast.Ident); ok && x.Name == "lockfsm" && (n.Sel.Name == "FSM" || n.Sel.Name == "New" || n.Sel.Name == "Restore") {
				wrong = append(wrong, f.at(n)+": lockfsm."+n.Sel.Name+": only internal/state/machine may")
			}
		}
		return true
	})
	return wrong
}

// isTime reports whether n is one of these names of package time.
func isTime(n *ast.SelectorExpr, names ...string) bool {
	x, ok := n.X.(*ast.Ident)
	return ok && x.Name == "time" && slices.Contains(names, n.Sel.Name)
}

func named(f *file) []string {
	name := strings.TrimSuffix(f.Name.Name, "_test")
	for _, bad := range []string{"util", "utils", "common", "helper", "helpers", "misc", "base", "shared", "types"} {
		if name == bad || path.Base(f.dir) == bad {
			return []string{fmt.Sprintf("%s: package %s says nothing of what is in it", f.path, name)}
		}
	}
	return nil
}

func noSleep(f *file) (wrong []string) {
	_, other := f.imports()
	if f.program() || maySleep[f.path] != "" || f.test && slices.Contains(other, "testing/synctest") {
		return nil
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		if n, ok := n.(*ast.SelectorExpr); ok && isTime(n, "Sleep") {
			wrong = append(wrong, f.at(n)+": time.Sleep: wait for the event, or say in maySleep why not")
		}
		return true
	})
	return wrong
}

// historyJudge is the program whose very job is to judge histories: what checks them is
// not a test's tool there. No library may link it.
const historyJudge = "tests/torture"

// forTests are the packages that only tests, benchmarks and examples import.
var forTests = []string{"locktest", "internal/testing/...", "adapters/internal/five"}

// noTestLibraries keeps test code out of the binaries of users.
func noTestLibraries(f *file) (wrong []string) {
	if f.test || coveredBy(forTests, f.dir) {
		return nil
	}
	own, other := f.imports()
	for _, p := range own {
		if coveredBy(forTests, p) && !strings.HasPrefix(f.dir, "examples/") && f.dir != "bench" && f.dir != historyJudge {
			wrong = append(wrong, fmt.Sprintf("%s: imports %s", f.path, p))
		}
	}
	for _, p := range other {
		if p == "testing" || strings.HasPrefix(p, "github.com/stretchr/") || strings.HasPrefix(p, "go.uber.org/goleak") ||
			strings.HasPrefix(p, "github.com/anishathalye/") && f.dir != historyJudge {
			wrong = append(wrong, fmt.Sprintf("%s: imports %s", f.path, p))
		}
	}
	return wrong
}

// noExit: a library ends nobody's process, and prints nothing.
func noExit(f *file) (wrong []string) {
	if f.test || f.program() {
		return nil
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		s, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		x, ok := s.X.(*ast.Ident)
		if !ok {
			return true
		}
		switch name := x.Name + "." + s.Sel.Name; name {
		case "os.Exit", "log.Fatal", "log.Fatalf", "fmt.Print", "fmt.Println", "fmt.Printf":
			wrong = append(wrong, f.at(s)+": "+name)
		}
		return true
	})
	return wrong
}

// tree parses every Go file of the checkout, those of the nested modules too.
func tree(t *testing.T) []*file {
	files, err := parseTree()
	require.NoError(t, err)
	require.Greater(t, len(files), 20, "this is not the whole tree")
	return slices.Clone(files)
}

var parseTree = sync.OnceValues(func() ([]*file, error) {
	root := filepath.Join("..", "..", "..")
	var files []*file
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || d.Name() == "node_modules" || p != root && strings.HasPrefix(d.Name(), ".")) {
			return fs.SkipDir
		}
		if d.IsDir() || filepath.Ext(p) != ".go" {
			return nil
		}
		src, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		f, err := parse(filepath.ToSlash(name), src)
		if err != nil {
			return err
		}
		if !ast.IsGenerated(f.File) {
			files = append(files, f)
		}
		return nil
	})
	return files, err
})

func TestRules(t *testing.T) {
	files := tree(t)
	for name, r := range rules {
		t.Run(name, func(t *testing.T) {
			for _, f := range files {
				for _, wrong := range r(f) {
					t.Error(wrong)
				}
			}
		})
	}
}

// The rules name files: what they name must be there, or they guard nothing.
func TestRulesGuardSomething(t *testing.T) {
	files := tree(t)
	for _, pattern := range pure {
		require.True(t, slices.ContainsFunc(files, func(f *file) bool {
			ok, _ := path.Match(pattern, f.path)
			return ok && !f.test
		}), "no file matches %s", pattern)
	}
	for _, dir := range mayRaft {
		require.True(t, slices.ContainsFunc(files, func(f *file) bool {
			_, other := f.imports()
			return f.dir == dir && slices.ContainsFunc(other, func(p string) bool { return strings.HasPrefix(p, dragonboat) })
		}), "%s imports Raft no more", dir)
	}
}

// Each rule finds what it forbids, and lets pass what it does not.
func TestRulesBite(t *testing.T) {
	bitten := map[string]bool{}
	for _, c := range []struct {
		rule, path, src string
		wrong           bool
	}{
		{"imports point one way", "sessions/x.go", `package sessions; import _ "` + module + `/queue"`, true},
		{"imports point one way", "queue/x.go", `package queue; import _ "` + module + `/sessions"`, false},
		{"imports point one way", "queue/x.go", `package queue; import _ "` + module + `"`, true},
		{"imports point one way", "internal/state/wire/x.go", `package wire; import _ "` + module + `"`, true},
		{"imports point one way", "x.go", `package quorumlock; import _ "` + module + `/election"`, true},
		{"imports point one way", "election/x.go", `package election; import _ "` + module + `/internal/state/wire"`, true},
		{"imports point one way", "election/x.go", `package election; import _ "` + module + `"`, false},
		{"imports point one way", "fencing/sqlfence/x.go", `package sqlfence; import _ "` + module + `"`, true},
		{"imports point one way", "fencing/sqlfence/x.go", `package sqlfence; import _ "` + module + `/fencing"`, false},
		{"imports point one way", "examples/new/x.go", `package main; import _ "` + module + `/locktest"`, false},
		{"imports point one way", "newcomer/x.go", `package newcomer`, true},
		{"leaves link little", "queue/x.go", `package queue; import _ "golang.org/x/sync/errgroup"`, true},
		{"leaves link little", "queue/x.go", `package queue; import _ "encoding/binary"`, false},
		{"leaves link little", "tracing/x.go", `package tracing; import _ "go.opentelemetry.io/otel/sdk/trace"`, true},
		{"leaves link little", "internal/state/wire/x.go", `package wire; import _ "github.com/vmihailenco/msgpack/v5"`, false},
		{"fencing knows no Raft", "fencing/x_test.go", `package fencing; import _ "github.com/lni/dragonboat/v4"`, true},
		{"fencing knows no Raft", "fencing/a/b/x.go", `package b; import _ "` + module + `"`, true},
		{"one place for Raft", "node.go", `package quorumlock; import _ "github.com/lni/dragonboat/v4/config"`, true},
		{"one place for Raft", "node_test.go", `package quorumlock; import _ "github.com/lni/dragonboat/v4/raftpb"`, true},
		{"one place for Raft", "internal/engine/raft/x.go", `package raft; import _ "github.com/lni/dragonboat/v4/raftpb"`, true},
		{"one place for Raft", "internal/engine/peer/replica.go", `package peer; import _ "github.com/lni/dragonboat/v4/config"`, true},
		{"one place for Raft", "internal/engine/raftlog/x.go", `package raftlog; import _ "github.com/lni/dragonboat/v4/raftpb"`, false},
		{"leaves link little", "internal/engine/raftlog/x.go", `package raftlog; import _ "github.com/lni/dragonboat/v4"`, true},
		{"one place for Raft", "internal/engine/replica/x.go", `package replica; import _ "github.com/lni/dragonboat/v4/config"`, false},
		{"imports point one way", "internal/engine/replica/x.go", `package replica; import _ "` + module + `"`, true},
		{"imports point one way", "internal/engine/replica/x.go", `package replica; import _ "` + module + `/internal/state/lockfsm"`, true},
		{"imports point one way", "internal/engine/replica/x.go", `package replica; import _ "` + module + `/internal/engine/raft"`, false},
		{"imports point one way", "internal/state/lockfsm/x.go", `package lockfsm; import _ "` + module + `/internal/engine/raft"`, true},
		{"imports point one way", "internal/engine/raft/x.go", `package raft; import _ "` + module + `/internal/engine/peer"`, true},
		{"one door to the rules", "internal/cluster/local/apply.go", `package local; import "` + module + `/internal/state/lockfsm"; var f *lockfsm.FSM`, true},
		{"one door to the rules", "internal/cluster/local/apply.go", `package local; import "` + module + `/internal/state/lockfsm"; var v lockfsm.View`, false},
		{"the core is told", "internal/state/lockfsm/lockfsm.go", `package lockfsm; import "time"; var _ = time.Now()`, true},
		{"the core is told", "internal/state/lockfsm/table.go", `package lockfsm; import "time"; var now = time.Now`, true},
		{"the core is told", "internal/state/lockfsm/effect.go", `package lockfsm; func f() { go f() }`, true},
		{"the core is told", "queue/x.go", `package queue; func f(c chan int) { c <- 1 }`, true},
		{"the core is told", "queue/x.go", `package queue; var c = make(chan int)`, true},
		{"the core is told", "sessions/x.go", `package sessions; import "math/rand/v2"; var _ = rand.Int()`, true},
		{"the core is told", "sessions/x.go", `package sessions; import _ "log/slog"`, true},
		{"the core is told", "internal/state/wire/x.go", `package wire; import _ "os"`, true},
		{"the core is told", "internal/state/wire/x.go", `package wire; import "time"; var ttl time.Duration = time.Second`, false},
		{"the core is told", "internal/state/wire/x_test.go", `package wire; import "time"; var _ = time.Now()`, false},
		{"the core is told", "node.go", `package quorumlock; import "time"; var _ = time.Now()`, false},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { a, b = 1, 2 }", true},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { a, b = g() }", false},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { if a = 1; b {} }", true},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { switch g(); {} }", true},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { if err = g(); err != nil {} }", false},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { a = b && c || d }", true},
		{"plain statements", "internal/forward/x.go", "package p\nfunc f() { a = b && (c || d) }", false},
		{"packages are named", "internal/x/x.go", `package util`, true},
		{"packages are named", "internal/helpers/x.go", `package x`, true},
		{"packages are named", "queue/x_test.go", `package queue_test`, false},
		{"wait for the event", "x_test.go", `package p; import "time"; func f() { time.Sleep(1) }`, true},
		{"wait for the event", "x_test.go", `package p; import ("time"; "testing/synctest"); func f() { synctest.Wait(); time.Sleep(1) }`, false},
		{"short is recorded", "queue/x_test.go", `package p; func TestX() { _ = testing.Short() }`, true},
		{"short is recorded", "queue/x_test.go", `package p; var short = testing.Short`, true},
		{"short is recorded", "queue/x_test.go", `package p; func TestMain() { _ = testing.Short() }`, false},
		{"short is recorded", "tests/torture/x_test.go", `package p; func TestX() { _ = testing.Short() }`, false},
		{"wait for the event", "x.go", `package p; import "time"; func f() { time.Sleep(1) }`, true},
		{"wait for the event", "examples/x/x.go", `package p; import "time"; func f() { time.Sleep(1) }`, false},
		{"test code is for tests", "x.go", `package p; import _ "github.com/stretchr/testify/require"`, true},
		{"test code is for tests", "examples/x/x.go", `package p; import _ "github.com/anishathalye/porcupine"`, true},
		{"test code is for tests", "tests/torture/x.go", `package p; import _ "github.com/anishathalye/porcupine"`, false},
		{"test code is for tests", "tests/torture/x.go", `package p; import _ "github.com/stretchr/testify/require"`, true},
		{"test code is for tests", "x.go", `package p; import _ "` + module + `/internal/testing/lab"`, true},
		{"test code is for tests", "locktest/x.go", `package p; import _ "` + module + `/internal/testing/lab"`, false},
		{"test code is for tests", "x_test.go", `package p; import _ "github.com/stretchr/testify/require"`, false},
		{"a library is silent", "x.go", `package p; import "os"; func f() { os.Exit(1) }`, true},
		{"a library is silent", "x.go", `package p; import "fmt"; func f() { fmt.Println(1) }`, true},
		{"a library is silent", "examples/x/x.go", `package p; import "fmt"; func f() { fmt.Println(1) }`, false},
	} {
		f, err := parse(c.path, []byte(c.src))
		require.NoError(t, err)
		require.NotNil(t, rules[c.rule], c.rule)
		found := len(rules[c.rule](f)) > 0
		require.Equal(t, c.wrong, found, "%s: %s: %.80s", c.rule, c.path, c.src)
		bitten[c.rule] = bitten[c.rule] || found
	}
	for name := range rules {
		require.True(t, bitten[name], "nothing was tried on rule %q", name)
	}
}
