package main

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// toolVar makes the test binary be the tool.
const toolVar = "QUORUMLOCK_TEST_AS_TOOL"

// patience bounds what a test waits for.
const patience = testenv.Patience

func TestMain(m *testing.M) {
	if os.Getenv(toolVar) != "" {
		main()
	}
	// A script starts its background jobs with SIGINT ignored, and the tool would inherit that.
	// A signal that has a handler here is reset to its default in child processes.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	testenv.WaitInParallel()
	goleak.VerifyTestMain(m)
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// lines is what a process writes.
type lines struct {
	mu   sync.Mutex
	text strings.Builder
	more chan struct{}
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.more != nil {
		close(l.more)
		l.more = nil
	}
	return l.text.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// await waits until a text was written.
func (l *lines) await(t *testing.T, text string) {
	t.Helper()
	for limit := time.After(patience); ; {
		l.mu.Lock()
		found := strings.Contains(l.text.String(), text)
		if l.more == nil {
			l.more = make(chan struct{})
		}
		more := l.more
		l.mu.Unlock()
		if found {
			return
		}
		select {
		case <-more:
		case <-limit:
			t.Fatalf("%q was not written: %s", text, l)
		}
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(p []byte) (int, error) { return w(p) }

// A site is the page of one replica, behind an HTTP server.
type site struct {
	*httptest.Server
	page atomic.Pointer[http.Handler]
}

// serve mounts a node's page as an application does. It lets everything be done.
func serve(t *testing.T, n *quorumlock.Node) *site {
	s := new(site)
	s.show(n)
	mux := http.NewServeMux()
	mux.Handle("/locks/", http.StripPrefix("/locks", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*s.page.Load()).ServeHTTP(w, r)
	})))
	s.Server = newServer(t, mux)
	s.URL += "/locks/"
	return s
}

func (s *site) show(n *quorumlock.Node) {
	page := dashboard.New(n, dashboard.Options{
		MaxHolds: 8, ChangeMembers: true, Authorize: allowAll,
	})
	s.page.Store(&page)
}

func allowAll(*http.Request, dashboard.Action) error { return nil }

// lasting has no session end with its lease: only its owner or the test ends it.
func lasting(o *quorumlock.Options) { o.SessionTTL = testcluster.SessionTTL }

// tried runs the tool within this process.
func tried(t *testing.T, args ...string) (code int, out, errs string) {
	var o, e bytes.Buffer
	code = dispatch(soon(t), args, &o, &e)
	return code, o.String(), e.String()
}

// awaitOutput polls a read-only command until it succeeds and prints want. The cluster's page shows less during an
// election, or when the quorum takes more than two seconds to answer.
func awaitOutput(t *testing.T, want string, args ...string) (out string) {
	t.Helper()
	testenv.Eventually(t, fmt.Sprintf("%q prints %q", args, want), func() bool {
		var code int
		code, out, _ = tried(t, args...)
		return code == 0 && strings.Contains(out, want)
	})
	return out
}

// What is shown is what the cluster says, for people and as JSON.
func TestLooking(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout = time.Second // five of them are the lease of a slot's owner, with which fast locks end
		}})
		s := serve(t, c.Node(1))
		h, err := c.Node(2).Acquire(soon(t), "evil\x1b[31m/name")
		require.NoError(t, err)
		_, err = c.Node(2).Acquire(soon(t), "other")
		require.NoError(t, err)
		_, err = c.Node(2).Acquire(soon(t), "fast/cached")
		require.NoError(t, err)
		ok := func(args ...string) string {
			t.Helper()
			code, out, errs := tried(t, append([]string{args[0], "-url", s.URL}, args[1:]...)...)
			require.Zero(t, code, "%q: %s", args, errs)
			require.Empty(t, errs)
			return out
		}
		// status waits until it ends with a code.
		status := func(code int, args ...string) (out string) {
			t.Helper()
			testenv.Eventually(t, fmt.Sprint("the status is ", code), func() bool {
				var is int
				is, out, _ = tried(t, append([]string{"status"}, args...)...)
				return is == code
			})
			return out
		}
		well := status(0, "-url", s.URL)
		require.Contains(t, well, "ok")
		require.Contains(t, well, "FAST-TIER SLOT")
		require.Contains(t, ok("locks"), "fast/cached")
		require.Contains(t, ok("lock", "fast/cached"), "fast/cached is held, 0 waiting, in the fast tier")
		require.Equal(t, 4, strings.Count(awaitOutput(t, "leader", "members", "-url", s.URL), "\n"))
		locks := ok("locks", "evil")
		require.Contains(t, locks, `evil\x1b[31m/name`, "a terminal would obey it")
		require.Contains(t, locks, h.Token().String())
		require.NotContains(t, locks, "other")
		require.Contains(t, ok("lock", h.Name()), `$'evil\x1b[31m/name' is held, 0 waiting`)
		var l api.Lock
		require.NoError(t, json.Unmarshal([]byte(ok("lock", "-json", h.Name())), &l))
		require.Equal(t, h.Name(), l.Name)
		require.Equal(t, h.Token().String(), l.Holders[0].Token)
		require.Contains(t, ok("sessions", l.Holders[0].Owner), l.Holders[0].Session)

		var all []replicaStatus
		testenv.Eventually(t, "the replica that answers is healthy", func() bool {
			half := status(exitDegraded, "-json", "-url", s.URL+",http://127.0.0.1:1/") // one says nothing
			require.NoError(t, json.Unmarshal([]byte(half), &all))
			return all[0].Health == "ok"
		})
		require.Contains(t, all[1].Error, "refused")
		awaitOutput(t, "leader", "members", "-url", "http://127.0.0.1:1/,"+s.URL) // the other one answers

		c.Isolate(1)
		code, out, _ := tried(t, "status", "-url", s.URL)
		require.Equal(t, exitFailed, code)
		require.Contains(t, out, "no majority")
		testenv.Eventually(t, "the replica knows that it is alone", func() bool {
			return c.Node(1).Status().Health.Level == quorumlock.HealthNoMajority
		})
		code, out, errs := tried(t, "locks", "evil", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Contains(t, out, h.Token().String(), "what it knew before")
		require.Contains(t, errs, "warning: no quorum")
	})
}

// More locks than a page holds are read page by page.
func TestLocksAreReadPageByPage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		s := serve(t, c.Node(1))
		for _, names := range [][]string{many("a", 60), many("b", 60)} {
			_, err := c.Node(1).AcquireAll(soon(t), names)
			require.NoError(t, err)
		}
		code, out, errs := tried(t, "locks", "-limit", "100", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Equal(t, 101, strings.Count(out, "\n"))
		require.Contains(t, errs, "more than 100")
		_, out, errs = tried(t, "locks", "-limit", "0", "-json", "-url", s.URL)
		var all []api.Lock
		require.NoError(t, json.Unmarshal([]byte(out), &all), errs)
		require.Len(t, all, 120)
	})
}

func many(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, prefix+strings.Repeat("x", i))
	}
	return names
}

func TestWatchTellsChanges(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		s := serve(t, c.Node(1))
		ctx, cancel := context.WithCancel(soon(t))
		defer cancel()
		var out lines
		over := make(chan int, 1)
		go func() { over <- dispatch(ctx, []string{"watch", "-url", s.URL, "jobs/"}, &out, os.Stderr) }()
		out.await(t, "synced")
		_, err := c.Node(1).Acquire(soon(t), "not this one")
		require.NoError(t, err)
		h, err := c.Node(1).Acquire(soon(t), "jobs/1")
		require.NoError(t, err)
		out.await(t, "granted  jobs/1")
		require.NoError(t, c.Node(1).Admin().ForceRelease(soon(t), h.Name(), h.Token(), quorumlock.Audit{By: "anna", Reason: "stuck"}))
		out.await(t, `revoked by "anna": "stuck"`)
		cancel()
		require.Zero(t, <-over)
		require.NotContains(t, out.String(), "not this one")
	})
}

// The replica that tells the changes dies, and the next one goes on.
func TestWatchGoesOnAtTheNextReplica(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 3})
		first, second := serve(t, c.Node(1)), serve(t, c.Node(2))
		ctx, cancel := context.WithCancel(soon(t))
		defer cancel()
		var out, errs lines
		over := make(chan int, 1)
		go func() { over <- dispatch(ctx, []string{"watch", "-url", first.URL + "," + second.URL}, &out, &errs) }()
		out.await(t, "synced")
		require.NoError(t, c.Crash(1))
		first.CloseClientConnections()
		testenv.Eventually(t, "the next replica has synced", func() bool { return strings.Count(out.String(), "synced") == 2 })
		_, err := c.Node(3).Acquire(soon(t), "a b")
		require.NoError(t, err)
		out.await(t, "granted  'a b'")
		require.Contains(t, errs.String(), first.URL)
		cancel()
		require.Zero(t, <-over)
	})
}

// The exit status tells a degraded cluster from one that cannot lock, and what all replicas
// say of it is said once.
func TestStatusTellsHowBadItIs(t *testing.T) {
	t.Parallel()
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		parts := strings.Split(r.URL.Path, "/")
		c := api.Cluster{Health: parts[2]}
		c.Replica, _ = strconv.ParseUint(parts[1], 10, 64)
		if c.Health != "ok" {
			c.Detail = fmt.Sprintf("%s: replica 4 unreachable for %ds", c.Health, c.Replica)
		}
		_ = json.NewEncoder(w).Encode(c)
	}))
	for _, c := range []struct {
		health []string
		code   int
		says   string
	}{
		{[]string{"ok", "ok"}, 0, ""},
		{[]string{"degraded", "degraded"}, exitDegraded, "warning: replicas 1 2: degraded: replica 4 unreachable for 1s\n"},
		{[]string{"critical"}, exitDegraded, "warning: replica 1: critical: replica 4 unreachable for 1s\n"},
		{[]string{"ok", "no%20majority"}, exitDegraded, "warning: replica 2: no majority: "},
		{[]string{"no%20majority", "failed"}, exitFailed, "warning: replica 2: failed: "},
		{[]string{"starting"}, exitFailed, "starting"},
	} {
		var urls []string
		for i, health := range c.health {
			urls = append(urls, fmt.Sprintf("%s/%d/%s/", s.URL, i+1, health))
		}
		code, out, errs := tried(t, "status", "-url", strings.Join(urls, ","))
		require.Equal(t, c.code, code, "%v: %s", c.health, errs)
		require.Contains(t, out, c.says)
	}
}

// Without a majority, a replica says what it knew, and the tool says that it may be out of date.
func TestStaleAnswers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"stale":true,"locks":[{"name":"a"}]}`)
		}))
		code, out, errs := tried(t, "locks", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Contains(t, out, "a")
		require.Contains(t, errs, "warning: no quorum")

		// One that has a majority knows better, and the page of a process that is stopped keeps nobody waiting.
		stopped := newServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		well := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"locks":[{"name":"b"}]}`)
		}))
		code, out, errs = tried(t, "locks", "-timeout", "1h", "-url", stopped.URL+","+s.URL+","+well.URL)
		require.Zero(t, code, errs)
		require.Contains(t, out, "b")
		require.NotContains(t, out, "a ")
		require.Empty(t, errs)
		code, _, errs = tried(t, "locks", "-timeout", "100ms", "-url", stopped.URL)
		require.Equal(t, exitFailed, code, "nobody else can be asked")
		require.Contains(t, errs, context.DeadlineExceeded.Error())
	})
}

// What is shown of a name is what a shell reads as that name.
func TestNamesCanBePassedBack(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip(err)
	}
	require.Equal(t, "invoice/4711", shellQuote("invoice/4711"))
	require.Equal(t, "'山田\u3000太郎'", shellQuote("山田\u3000太郎"))
	for _, name := range []string{"a b", " a", "a'b", `a\x1bb`, "a\x1b[31mb", "$HOME", "~", "*", "a\u202eb", "\u00e9\u0301", "a\nb\t", "`id`", "a\x7f1", "a\xff\ufffd", "\"", "!"} {
		is, err := exec.Command("bash", "-c", "printf %s "+shellQuote(name)).Output()
		require.NoError(t, err, name)
		require.Equal(t, name, string(is), shellQuote(name))
		require.Equal(t, shellQuote(name), api.Printable(shellQuote(name)))
	}
}

// A long name or error stays in its row, and moves no column of the other rows.
func TestLongCellsMoveNoColumn(t *testing.T) {
	long := strings.Repeat("x", maxColumnWidth+1)
	table := formatTable("A\tB\tC", "1\t2\t3", long+"\t2\t3", "1\t"+long+"\t3", "1\t2\t"+long, "11\t"+long)
	require.Equal(t, "A   B  C\n1   2  3\n"+long+"  2  3\n1   "+long+"  3\n1   2  "+long+"\n11  "+long+"\n", table)
}

// Each command has an example that it accepts, and a place in the manual.
func TestHelp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		t.Setenv(urlVar, "http://127.0.0.1:1/")
		manual, err := os.ReadFile("../../docs/CLI.md")
		require.NoError(t, err)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for _, c := range commands {
			code, out, _ := tried(t, "help", c.name)
			require.Zero(t, code)
			require.Contains(t, out, "quorumlock "+c.example+"\n")
			require.Regexp(t, "(`|quorumlock )"+c.name, string(manual), "docs/CLI.md says nothing of it")
			line, _, _ := strings.Cut(c.example, " |")
			words := csv.NewReader(strings.NewReader(line))
			words.Comma = ' '
			args, err := words.Read()
			require.NoError(t, err)
			var errs bytes.Buffer
			dispatch(ended, args, io.Discard, &errs)
			require.NotContains(t, errs.String(), "quorumlock help", c.example)
		}
	})
}

// What cannot be is refused with a word on it, and nothing is asked.
func TestBadArguments(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, c := range []struct {
			args string
			code int
			says string
		}{
			{"", exitUsage, "status"},
			{"help", 0, ""},
			{"help run", 0, ""},
			{"nothing", exitUsage, `unknown command "nothing"`},
			{"status", exitUsage, urlVar},
			{"status x", exitUsage, `unexpected argument "x"`},
			{"status -url ftp://x", exitUsage, "a URL with http or https"},
			{"status -url x:port -header y", exitUsage, "must be host:port"},
			{"status -url ,", exitUsage, urlVar},
			{"status -timeout 5", exitUsage, `invalid value "5" for flag -timeout: must be a number with a unit`},
			{"-timeout 5 status", exitUsage, "-timeout: must be a number with a unit"},
			{"jobs run -url http://x", exitUsage, "run requires NAME"},
			{"jobs run -url http://x -planned yesterday a", exitUsage, "quorumlock job a lists the missed times"},
			{"jobs run -url http://x -planned= a", exitUsage, "-planned must be a time such as"},
			{"jobs run -url http://x -wait -1s a", exitUsage, "must not be negative"},
			{"jobs -url http://x -wait 1s a", exitUsage, "only for jobs run"},
			{"job -url http://x", exitUsage, "which job"},
			{"election -url http://x", exitUsage, "which key or singleton"},
			{"retry -url http://x", exitUsage, "retry requires NAME"},
			{"retry a b", exitUsage, `unexpected argument "b": retry takes only NAME`},
			{"jobs forget a b", exitUsage, `unexpected argument "b": forget takes only NAME`},
			{"force-release a 1 c", exitUsage, `unexpected argument "c": force-release takes only NAME TOKEN`},
			{"job run billing", exitUsage, "use quorumlock jobs run"},
			{"job run -planned 2027-01-31T02:00:00Z billing", exitUsage, "use quorumlock jobs run"},
			{"job forget billing", exitUsage, "use quorumlock jobs forget"},
			{"job a b", exitUsage, `unexpected argument "b"`},
			{"members -wait 1.5", exitUsage, `invalid value "1.5" for flag -wait`},
			{"members -wait 2d", exitUsage, `invalid value "2d" for flag -wait`},
			{"run -wait 5 a true", exitNotStarted, `invalid value "5" for flag -wait`},
			{"run -lease 30 a true", exitNotStarted, `invalid value "30" for flag -lease`},
			{"run a -grace 2 true", exitNotStarted, `invalid value "2" for flag -grace`},
			{"locks -limit all", exitUsage, `invalid value "all" for flag -limit: must be a whole number`},
			{"locks -json=maybe", exitUsage, `invalid boolean value "maybe" for -json: must be true or false`},
			{"status -url x -cert tls.crt", exitFailed, "both -cert and -key"},
			{"status -url http://x -header y", exitUsage, "Name: value"},
			{"status -nothing", exitUsage, "not defined"},
			{"-url http://x status x", exitUsage, `unexpected argument "x"`},
			{"-limit 3 locks", exitUsage, `must come before "-limit"`},
			{"--version", 0, ""},
			{"version x", exitUsage, `"x"`},
			{"completion csh", exitUsage, `unsupported shell "csh"`},
			{"force-release -url http://x a", exitUsage, "which hold? quorumlock lock NAME shows the tokens"},
			{"yield -url http://x", exitUsage, "yield requires NAME"},
			{"close-session -url http://x", exitUsage, "close-session requires SESSION"},
			{"lock -url http://x", exitUsage, "which lock"},
			{"locks -url http://x a b", exitUsage, `"b"`},
			{"run", exitNotStarted, "NAME -- COMMAND"},
			{"run a --", exitNotStarted, "NAME -- COMMAND"},
			{"run -nothing a true", exitNotStarted, "not defined"},
			{"run a -nothing true", exitNotStarted, "not defined"},
			{"run a -wait -1s -- true", exitNotStarted, "-wait"},
			{"run -lease 1ms a true", exitNotStarted, "-lease"},
			{"run -grace 1h a true", exitNotStarted, "-grace"},
			{"run -url http://127.0.0.1:1 fast/a true", exitNotStarted, `NAME must not begin with "fast/"`},
			{"run -wait -1s a true", exitNotStarted, "-wait"},
			{"run -try -wait 1s a true", exitNotStarted, "-wait"},
			{"run -limit 0 a true", exitNotStarted, "-limit is 0: must be 1 to"},
			{"run -limit -1 a true", exitNotStarted, "-limit is -1"},
			{"run -limit 65537 a true", exitNotStarted, "-limit is 65537: must be 1 to 65536"},
			{"run -limit 4 -permits 0 a true", exitNotStarted, "-permits is 0: must be 1 to -limit, 4"},
			{"run -limit 4 -permits 5 a true", exitNotStarted, "-permits is 5: must be 1 to -limit, 4"},
			{"run -permits 1 a true", exitNotStarted, "-permits is 1 without -limit"},
			{"run -shared -limit 4 a true", exitNotStarted, "-shared with -limit"},
			{"locks -url http://x -limit -1", exitUsage, "-limit is -1"},
			{"run -url http://127.0.0.1:1 a no-such-command-here", exitNotFound, "not found"},
			{"run -url http://127.0.0.1:1 a ./main.go", exitCannotExecute, "main.go"},
			{"run -url http://127.0.0.1:1 a true", exitNotStarted, "refused"},
			{"status -cacert /nonexistent -url https://x", exitFailed, "-cacert: must be the path of a PEM file, and not its content: "},
		} {
			code, _, errs := tried(t, strings.Fields(c.args)...)
			require.Equal(t, c.code, code, "%s: %s", c.args, errs)
			require.Contains(t, errs, c.says, c.args)
		}
	})
}
