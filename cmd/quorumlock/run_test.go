//go:build unix

package main

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A process is the tool, as a process of its own.
type process struct {
	*exec.Cmd
	in   io.WriteCloser
	out  *bufio.Reader
	errs lines
	over chan struct{} // closed when it has ended
}

func launch(t *testing.T, args ...string) *process {
	self, err := os.Executable()
	require.NoError(t, err)
	p := &process{Cmd: exec.Command(self, args...), over: make(chan struct{})}
	p.Env = append(os.Environ(), toolVar+"=1", "GOCOVERDIR="+t.TempDir())
	p.in, err = p.StdinPipe()
	require.NoError(t, err)
	out, to, err := os.Pipe() // not StdoutPipe, which Wait would close
	require.NoError(t, err)
	p.WaitDelay = time.Second // for what it has left behind, if it has
	p.Stdout, p.Stderr, p.out = to, &p.errs, bufio.NewReader(out)
	require.NoError(t, p.Start())
	require.NoError(t, to.Close())
	go func() {
		defer close(p.over)
		_ = p.Wait() // code tells
	}()
	t.Cleanup(func() {
		_ = p.Process.Kill()
		<-p.over
		_ = out.Close()
	})
	return p
}

// line returns the next line that the command writes.
func (p *process) line(t *testing.T) string {
	t.Helper()
	s, err := p.out.ReadString('\n')
	require.NoError(t, err, &p.errs)
	return strings.TrimSpace(s)
}

func (p *process) code(t *testing.T) int {
	t.Helper()
	select {
	case <-p.over:
		return p.ProcessState.ExitCode()
	case <-time.After(patience):
		t.Fatal("it does not end")
		return 0
	}
}

// dead reports whether a process has ended, reaped or not.
func dead(pid int) bool {
	if err := unix.Kill(pid, 0); err != nil {
		return errors.Is(err, unix.ESRCH)
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	_, state, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(state, "Z") || strings.HasPrefix(state, "X")
}

// reads is a command that tells its token and ends with a status that it is told.
const reads = `echo $QUORUMLOCK_NAME $QUORUMLOCK_TOKEN; read code; exit $code`

// The command has the lock, knows its token, and its exit status is passed on. Afterwards
// the lock is free at once.
func TestRunHoldsTheLockForACommand(t *testing.T) {
	t.Parallel()
	c := testcluster.Locktest(t, locktest.Config{Replicas: 3})
	s := serve(t, c.Node(1))
	p := launch(t, "run", "-url", s.URL, "-owner", "anna", "job", "--", "sh", "-c", reads)
	said := strings.Fields(p.line(t))
	info, err := c.Node(2).Describe(soon(t), "job")
	require.NoError(t, err)
	require.Equal(t, []string{"job", info.Holders[0].Token.String()}, said)
	require.Equal(t, "anna", info.Holders[0].Owner)

	second := launch(t, "run", "-url", s.URL, "job", "sh", "-c", reads)
	queued(t, c.Node(2), "job")
	code, _, errs := tried(t, "run", "-url", s.URL, "-try", "job", "--", "true")
	require.Equal(t, exitNotAcquired, code, errs)
	require.Contains(t, errs, "anna", "it says who has it")
	_, err = io.WriteString(p.in, "7\n")
	require.NoError(t, err)
	require.Equal(t, 7, p.code(t), &p.errs)
	require.Greater(t, strings.Fields(second.line(t))[1], said[1])
	_, err = io.WriteString(second.in, "0\n")
	require.NoError(t, err)
	require.Zero(t, second.code(t), &second.errs)
	h, err := c.Node(3).TryAcquire(soon(t), "job")
	require.NoError(t, err, "it was released, and nobody is left in the queue")
	require.NoError(t, h.Release(soon(t)))
	require.Empty(t, p.errs.String()+second.errs.String())
}

// The page counts the time of -wait, which dashboard's TestHoldRefused checks on a simulated clock. The tool passes on
// what is left of it, and reports the refusal.
func TestRunPassesItsWaitOn(t *testing.T) {
	asked := make(chan api.HoldRequest, 1)
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		var ask api.HoldRequest
		if err := errors.Join(control.EnableFullDuplex(), json.NewDecoder(r.Body).Decode(&ask)); err != nil {
			t.Error(err)
		}
		asked <- ask
		_ = json.NewEncoder(w).Encode(api.HoldAnswer{State: api.HoldRefused, Held: true, Error: "held by anna"})
		_ = control.Flush()
		_, _ = io.Copy(io.Discard, r.Body) // until the tool hangs up
	}))
	begun := boottime.Now()
	code, _, errs := tried(t, "run", "-url", s.URL, "-wait", "1h", "job", "--", "true")
	require.Equal(t, exitNotAcquired, code, errs)
	require.Contains(t, errs, "held by anna")
	ask := <-asked
	require.False(t, ask.Try)
	require.LessOrEqual(t, ask.Wait, time.Hour.Milliseconds())
	require.GreaterOrEqual(t, ask.Wait, (time.Hour - (boottime.Now() - begun)).Milliseconds())
}

// queued waits until someone waits in the queue.
func queued(t *testing.T, n *quorumlock.Node, name string) {
	t.Helper()
	for e, err := range n.Watch(soon(t), name) {
		require.NoError(t, err)
		if e.Kind == quorumlock.EventQueued || len(e.Locks) > 0 && len(e.Locks[0].Waiters) > 0 {
			return
		}
	}
}

// Signals are meant for the command, and how it ends is told.
func TestRunPassesSignalsOn(t *testing.T) {
	t.Parallel()
	c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
	s := serve(t, c.Node(1))
	p := launch(t, "run", "-url", s.URL, "job", "--", "sh", "-c", `trap 'exit 9' USR1; echo ready; for i in $(seq 600); do sleep 0.05; done`)
	p.line(t)
	require.NoError(t, p.Process.Signal(unix.SIGUSR1))
	require.Equal(t, 9, p.code(t), &p.errs)

	p = launch(t, "run", "-url", s.URL, "job", "--", "sh", "-c", `echo ready; sleep 60`)
	p.line(t)
	require.NoError(t, p.Process.Signal(unix.SIGTERM))
	require.Equal(t, 128+15, p.code(t), &p.errs)

	h, err := c.Node(1).Acquire(soon(t), "job")
	require.NoError(t, err, "free at once")
	p = launch(t, "run", "-url", s.URL, "job", "--", "true")
	queued(t, c.Node(1), "job")
	require.NoError(t, p.Process.Signal(unix.SIGINT))
	require.Equal(t, 128+2, p.code(t), &p.errs)
	for e, err := range c.Node(1).Watch(soon(t), "job") {
		require.NoError(t, err, "it does not leave the queue")
		if e.Kind == quorumlock.EventLeft || len(e.Locks) > 0 && len(e.Locks[0].Waiters) == 0 {
			break
		}
	}
	require.NoError(t, h.Release(soon(t)))
}

// stubborn is a command that tells its token, does not end when it is told to, and has a child like it.
// After half a minute it ends by itself.
const stubborn = `trap '' TERM INT; echo $QUORUMLOCK_TOKEN; sh -c 'echo $$; exec sleep 30' & echo $$; wait`

// Whatever takes the lock away, the command and what it has started are gone before
// anyone else is granted the lock. A machine that stands still for half a lease takes it away too.
//
// In hashicorp/consul#9788, the command kept running for up to 90 s after its lock was lost.
func TestRunEndsTheCommandBeforeAnybodyElseHasTheLock(t *testing.T) {
	t.Parallel()
	for what, lose := range map[string]func(*testing.T, *locktest.Cluster, *site, *road){
		"its replica is cut off": func(_ *testing.T, c *locktest.Cluster, _ *site, _ *road) { c.Isolate(1) },
		"its replica is started anew": func(t *testing.T, c *locktest.Cluster, _ *site, _ *road) {
			require.NoError(t, c.Crash(1))
			require.NoError(t, c.Restart(1))
		},
		"its replica is shut down": func(t *testing.T, c *locktest.Cluster, _ *site, _ *road) {
			require.NoError(t, c.Node(1).Shutdown(soon(t)))
		},
		"the server is closed":  func(_ *testing.T, _ *locktest.Cluster, s *site, _ *road) { s.CloseClientConnections() },
		"the network goes dead": func(_ *testing.T, _ *locktest.Cluster, _ *site, r *road) { r.block() },
		"the lock is forced free": func(t *testing.T, c *locktest.Cluster, _ *site, _ *road) {
			info, err := c.Node(2).Describe(soon(t), "job")
			require.NoError(t, err)
			for _, h := range info.Holders {
				err = c.Node(2).Admin().ForceRelease(soon(t), "job", h.Token, quorumlock.Audit{By: "anna", Reason: "stuck"})
			}
			if !errors.Is(err, quorumlock.ErrNotHeld) { // else it was lost before
				require.NoError(t, err)
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			testenv.SkipRealTime(t) // each case waits for a lease to end
			if what != "the network goes dead" {
				testenv.SkipSlow(t)
			}
			c := testcluster.Locktest(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
				if o.ReplicaID == 1 { // the holder, whose session has to expire when it is cut off
					o.SessionTTL = locktest.DefaultSessionTTL
				}
			}})
			s := serve(t, c.Node(1))
			r := pave(t, s.Listener.Addr().String())
			p := launch(t, "run", "-url", "http://"+r.Addr().String()+"/locks/", "-lease", "3s", "job", "--", "sh", "-c", stubborn)
			token, err := fencing.ParseToken(p.line(t))
			require.NoError(t, err, &p.errs)
			var pids []int
			for range 2 {
				pid, err := strconv.Atoi(p.line(t))
				require.NoError(t, err)
				pids = append(pids, pid)
				t.Cleanup(func() {
					if t.Failed() { // else it is dead, and another process may have its id
						_ = unix.Kill(pid, unix.SIGKILL)
					}
				})
			}
			lose(t, c, s, r)
			h, err := c.Node(2).Acquire(soon(t), "job")
			for _, pid := range pids {
				require.True(t, dead(pid), "%d still runs", pid)
			}
			require.NoError(t, err)
			require.Greater(t, h.Token(), token)
			require.Equal(t, exitLost, p.code(t), &p.errs)
			require.Contains(t, p.errs.String(), "was lost")
		})
	}
}

// An answer counts from before its ping was sent, however late it comes, and an old one
// takes nothing back.
func TestAnswersCountFromTheirPing(t *testing.T) {
	t.Parallel()
	heard := make(chan api.HoldAnswer, 3)
	r := &runner{t: new(tool), conn: &holdConn{responses: heard, outbox: make(chan api.HoldMessage, 1)}, ticker: time.NewTicker(10 * time.Millisecond)}
	defer r.ticker.Stop()
	r.lease.length, r.lease.grace = 2*time.Second, 500*time.Millisecond
	r.lease.reset()
	r.lease.confirmedAt = boottime.Now()
	sent := make(map[uint64]time.Duration)
	for range 3 {
		sent[r.lease.nextPing().Ping] = r.lease.lastPingAt
		<-time.After(time.Millisecond) // so that no two have the same time
	}
	runtime.LockOSThread() // the command ends with its thread
	defer runtime.UnlockOSThread()
	c, err := startChild(exec.Command("sleep", "30"))
	require.NoError(t, err)
	for _, ping := range []uint64{2, 1, 1000} { // all are there at its first look, or a busy machine might be too late for them
		heard <- api.HoldAnswer{State: api.HoldHeld, Ping: ping}
	}
	code, err := r.supervise(c)
	require.Equal(t, exitLost, code)
	require.ErrorContains(t, err, "no answer")
	require.Equal(t, sent[2], r.lease.confirmedAt)
	require.GreaterOrEqual(t, boottime.Now(), sent[2]+r.lease.length/2)
}

// A road is what lies between the tool and the page: a proxy that can stop to pass on,
// without a word.
type road struct {
	net.Listener
	mu      sync.Mutex
	blocked bool
}

func pave(t *testing.T, to string) *road {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r := &road{Listener: l}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); _ = l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			over, err := net.Dial("tcp", to)
			if err != nil {
				_ = from.Close()
				continue
			}
			context.AfterFunc(ctx, func() { _ = from.Close(); _ = over.Close() })
			wg.Go(func() { r.carry(over, from) })
			wg.Go(func() { r.carry(from, over) })
		}
	})
	return r
}

func (r *road) carry(to, from net.Conn) {
	_, err := io.Copy(writer(func(p []byte) (int, error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.blocked {
			return len(p), nil
		}
		return to.Write(p)
	}), from)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.blocked || errors.Is(err, net.ErrClosed) {
		_ = to.Close()
	}
}

func (r *road) block() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked = true
}

// The connection's error is valid only after the connection has ended, so a lost hold is reported without it.
func TestReleaseReportsOneReason(t *testing.T) {
	for want, responses := range map[string][]api.HoldAnswer{
		"the session expired": {{State: api.HoldLost, Error: "the session expired"}},
		errConnLost.Error():   nil,
	} {
		conn := &holdConn{responses: make(chan api.HoldAnswer, 1), outbox: make(chan api.HoldMessage, 1), err: errConnLost}
		for _, a := range responses {
			conn.responses <- a
		}
		close(conn.responses)
		var stderr strings.Builder
		r := &runner{t: &tool{errOut: &stderr}, req: api.HoldRequest{Name: "a"}, conn: conn, verbose: true}
		r.release()
		require.Equal(t, `quorumlock: "a" was not released, but will be free soon: `+want+"\n", stderr.String())
	}
}

// A tool that is killed takes its command along, and the lock comes free.
//
// In hashicorp/consul#9788, the command kept running after its lock was lost.
func TestRunKilled(t *testing.T) {
	t.Parallel()
	testenv.SkipSlow(t) // it waits for a lease to end
	c := testcluster.Locktest(t, locktest.Config{Replicas: 3})
	s := serve(t, c.Node(1))
	p := launch(t, "run", "-url", s.URL, "-lease", "3s", "job", "--", "sh", "-c", `echo $$; exec sleep 60`)
	pid, err := strconv.Atoi(p.line(t))
	require.NoError(t, err)
	require.NoError(t, p.Process.Kill())
	_, err = c.Node(2).Acquire(soon(t), "job")
	require.NoError(t, err)
	require.True(t, dead(pid))
}

// A replica that goes away while one waits in its queue costs the place, not the wait.
func TestRunWaitsAtAnotherPage(t *testing.T) {
	t.Parallel()
	c := testcluster.Locktest(t, locktest.Config{Replicas: 3})
	first, second := serve(t, c.Node(1)), serve(t, c.Node(2))
	h, err := c.Node(3).Acquire(soon(t), "job")
	require.NoError(t, err)
	p := launch(t, "run", "-verbose", "-url", first.URL+","+second.URL, "job", "--", "sh", "-c", reads)
	queued(t, c.Node(3), "job")
	first.CloseClientConnections()
	p.errs.await(t, "waiting at "+second.URL)
	require.NoError(t, h.Release(soon(t)))
	p.line(t)
	_, err = io.WriteString(p.in, "0\n")
	require.NoError(t, err)
	require.Zero(t, p.code(t), &p.errs)
}

// It goes over TLS and HTTP/2 as well, with what the application wants to see.
func TestRunOverTLS(t *testing.T) {
	page := serve(t, testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)).Config.Handler
	var protocol atomic.Int64
	s := newUnstartedServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer secret" {
			http.Error(w, "who are you?", http.StatusUnauthorized)
			return
		}
		protocol.Store(int64(r.ProtoMajor))
		page.ServeHTTP(w, r)
	}))
	s.EnableHTTP2 = true
	s.StartTLS()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600))
	args := []string{"run", "-url", s.URL + "/locks/", "-cacert", ca}
	code, _, errs := tried(t, append(args, "job", "true")...)
	require.Equal(t, exitNotStarted, code)
	require.Contains(t, errs, "401")
	t.Setenv(headerVar, "Authorization: Bearer secret")
	code, _, errs = tried(t, append(args, "job", "false")...)
	require.Equal(t, 1, code, errs)
	require.Empty(t, errs)
	require.EqualValues(t, 2, protocol.Load())
	_, _ = x509.SystemCertPool() // otherwise the handshake loads it, which can outlast its timeout on a busy machine
	code, _, errs = tried(t, "run", "-url", s.URL+"/locks/", "job", "true")
	require.Equal(t, exitNotStarted, code)
	require.Contains(t, errs, "certificate")
}

// What the page does not allow is not tried at the next one.
func TestRunNotAllowed(t *testing.T) {
	asked := 0
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		http.Error(w, `{"error":"not you"}`, http.StatusForbidden)
	}))
	code, _, errs := tried(t, "run", "-url", s.URL+","+s.URL, "job", "--", "true")
	require.Equal(t, exitNotStarted, code)
	require.Contains(t, errs, "not you")
	require.Equal(t, 1, asked)
}

// A backup that is ended from outside, as by timeout(1), leaves no part of a file.
func TestBackupTerminated(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{})
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // or nobody would see that the client is gone
		w.Header().Set("Content-Type", api.BackupType)
		_, _ = w.Write([]byte("quorumlock backup"))
		_ = http.NewResponseController(w).Flush()
		close(asked)
		<-r.Context().Done()
	}))
	dir := t.TempDir()
	p := launch(t, "backup", "-url", s.URL, filepath.Join(dir, "backup"))
	<-asked
	require.NoError(t, p.Process.Signal(unix.SIGTERM))
	require.Equal(t, exitFailed, p.code(t))
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left, "%s", &p.errs)
}
