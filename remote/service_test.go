package remote

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// foreignVar demands the tests that need clients in other languages, which are skipped where these are missing.
const foreignVar = "QUORUMLOCK_TEST_FOREIGN"

// needs skips a test if a program fails that its client needs.
func needs(t *testing.T, program string, args ...string) {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		if os.Getenv(foreignVar) != "" {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
		t.Skipf("%s: %v", program, err)
	}
}

// door serves a proxy to all replicas of a cluster, and returns its address.
func (c *cluster) door() string {
	handler, err := NewProxy(c.urls(), nil)
	require.NoError(c.t, err)
	handler.(*longLivedLimiter).next.(*proxy).pool.dial = c.dial
	address := c.newAddress()
	server := c.serve(c.t, address, handler)
	c.t.Cleanup(func() { require.NoError(c.t, server.Close()) })
	return address
}

func (c *cluster) urls() (urls []string) {
	for _, id := range slices.Sorted(maps.Keys(c.web)) {
		urls = append(urls, "http://"+c.web[id])
	}
	return urls
}

// Each curl command of README.md does what it says.
func TestServiceDocument(t *testing.T) {
	needs(t, "curl", "--version")
	page, err := os.ReadFile("README.md")
	require.NoError(t, err)
	c := newCluster(t)
	env := append(os.Environ(), "session=", "token=")
	calls := regexp.MustCompile("(?s)```sh\n(.*?)```\n(?:```json\n(.*?)```)?").FindAllStringSubmatch(string(page), -1)
	require.Len(t, calls, 11)
	for i, call := range calls {
		address := c.web[uint64(1+i%5)] // any replica will do
		script := regexp.MustCompile(`(?m)^LOCKS=.*\n`).ReplaceAllString(call[1], "")
		script = strings.NewReplacer(`"wait_ms":2000`, `"wait_ms":120000`, " -m 5 ", " -m 120 ").Replace(script) // for a busy machine
		cmd := exec.Command("bash", "-c", script)
		cmd.Env = append(env, "LOCKS=http://"+address+quorumlockv1connectPath)
		out := said(t, cmd, "KIND_SYNCED") // after which a stream goes on
		if call[2] == "" {
			require.Regexp(t, `KIND_SYNCED|^\{"locks":\s?\[\{"name":\s?"invoice/`, string(out), script)
			continue
		}
		want, got := map[string]any{}, map[string]any{}
		require.NoError(t, json.Unmarshal([]byte(call[2]), &want))
		require.NoError(t, json.Unmarshal(out, &got), "%s\n%s", script, out)
		require.Equal(t, shape("", want), shape("", got), "%s\n%s", script, out)
		for name, field := range map[string]string{"session": "session_id", "token": "token"} {
			if value, ok := got[field].(string); ok {
				env = append(env, name+"="+value)
			}
		}
	}
}

// said returns what a command writes until it ends, or has written enough.
func said(t *testing.T, cmd *exec.Cmd, enough string) (all []byte) {
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	for piece := make([]byte, 4096); err == nil && !bytes.Contains(all, []byte(enough)); {
		var n int
		n, err = out.Read(piece)
		all = append(all, piece[:n]...)
	}
	_ = cmd.Process.Kill() // it may have ended by itself
	_ = cmd.Wait()
	return all
}

const quorumlockv1connectPath = "/" + quorumlockv1connect.LockServiceName

// shape returns a value without what differs from run to run.
func shape(name string, v any) any {
	switch v := v.(type) {
	case map[string]any:
		all := map[string]any{}
		for name, field := range v {
			all[name] = shape(name, field)
		}
		return all
	case []any:
		all := []any{}
		for _, x := range v {
			all = append(all, shape(name, x))
		}
		return all
	case string:
		if slices.Contains([]string{"session_id", "session", "token", "since", "message", "value"}, name) {
			return "some " + name
		}
	case float64:
		if name == "lease_ms" {
			return v >= 7000
		}
		if name == "held_for_ms" {
			return v >= 0
		}
	}
	return v
}

// A client that Debian's grpcio and protoc make of the contract, over gRPC.
func TestPython(t *testing.T) {
	python := "/usr/bin/python3" // for which Debian has packages
	needs(t, python, "-c", "import grpc, grpc_tools")
	dir := t.TempDir()
	out, err := exec.Command(python, "-m", "grpc_tools.protoc", "-Iproto/quorumlock/v1", "--python_out="+dir,
		"--grpc_python_out="+dir, "lock.proto").CombinedOutput()
	require.NoError(t, err, string(out))
	c := newCluster(t)
	run(t, []string{"PYTHONPATH=" + dir}, python, append([]string{"testdata/client.py", c.door()}, slices.Collect(maps.Values(c.web))...)...)
}

// A client of @connectrpc/connect-node, over gRPC-Web and gRPC.
func TestNode(t *testing.T) {
	needs(t, "npm", "--version")
	dir := filepath.Join(t.TempDir(), "node")
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/node")))
	install := exec.Command("npm", "ci", "--silent", "--no-audit", "--no-fund")
	install.Dir = dir
	out, err := install.CombinedOutput()
	require.NoError(t, err, string(out))
	file := quorumlockv1.File_quorumlock_v1_lock_proto
	descriptors, err := proto.Marshal(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{
		protodesc.ToFileDescriptorProto(file.Imports().Get(0)), protodesc.ToFileDescriptorProto(file),
	}})
	require.NoError(t, err)
	contract := filepath.Join(dir, "lock.binpb")
	require.NoError(t, os.WriteFile(contract, descriptors, 0o600))
	c := newCluster(t)
	run(t, nil, "node", append([]string{filepath.Join(dir, "client.mjs"), contract, "http://" + c.door()}, c.urls()...)...)
}

// run runs a client that checks by itself what it is told.
func run(t *testing.T, env []string, program string, args ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), env...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Run(), "%s", &out)
	require.Contains(t, out.String(), "all is well")
}

// A waiting call outlives the replica that serves it: the proxy repeats it elsewhere, and it keeps its place.
func TestProxyRepeatsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t)
		transport := newHTTP2Transport(nil)
		transport.DialContext = c.dial
		client := quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: transport}, "http://"+c.door(), connect.WithGRPC())
		open := func(name string) string {
			s, err := client.OpenSession(c.soon(), &quorumlockv1.OpenSessionRequest{Client: name, TtlMs: 300_000, Numbered: true})
			require.NoError(t, err)
			return s.SessionId
		}
		acquire := func(session string, wait time.Duration) (*quorumlockv1.AcquireResponse, error) {
			return client.Acquire(t.Context(), &quorumlockv1.AcquireRequest{SessionId: session, Name: "a", Number: 1, WaitMs: uint32(wait.Milliseconds())})
		}
		holder, waiter := open("holder"), open("waiter")
		h, err := acquire(holder, 0)
		require.NoError(t, err)
		require.True(t, h.Granted)
		got := make(chan *quorumlockv1.AcquireResponse, 1)
		go func() {
			g, err := acquire(waiter, 5*time.Minute) // in which all replicas are restarted
			if err != nil {
				t.Error(err)
			}
			got <- g
		}()
		waits := func() bool {
			d, err := client.Describe(c.soon(), &quorumlockv1.DescribeRequest{Name: "a"})
			return err == nil && len(d.Lock.Waiters) == 1 && d.Lock.Waiters[0].Client == "waiter"
		}
		testenv.Eventually(t, "it waits", waits)
		for id := uint64(1); id <= 5; id++ {
			c.close(id)
			c.open(id)
			require.NoError(t, c.nodes[id].Ready(c.soon()))
		}
		testenv.Eventually(t, "it waits again", waits)
		_, err = client.Release(c.soon(), &quorumlockv1.ReleaseRequest{SessionId: holder, Name: "a", Number: 1, Token: h.Token})
		require.NoError(t, err)
		next := <-got
		require.NotNil(t, next)
		require.True(t, next.Granted)
		require.Greater(t, next.Token, h.Token)
	})
}

// The application decides on each call, and a session belongs to whoever has opened it.
func TestServiceAsksWhoMay(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	server := httptest.NewUnstartedServer(NewHandler(node, HandlerOptions{MaxClients: 2, Authorize: func(_ context.Context, a Access) error {
		if strings.HasPrefix(a.Name, "secret") {
			return fmt.Errorf("no %s of %q", a.Verb, a.Name)
		}
		return nil
	}}))
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	client := quorumlockv1connect.NewLockServiceClient(server.Client(), server.URL)
	opened, err := client.OpenSession(t.Context(), &quorumlockv1.OpenSessionRequest{Numbered: true})
	require.NoError(t, err)
	session := opened.SessionId
	_, err = client.OpenSession(t.Context(), &quorumlockv1.OpenSessionRequest{Numbered: true})
	require.Equal(t, connect.CodeResourceExhausted, connect.CodeOf(err), "this caller has as many as it leaves to others")
	denied := func(err error, why string) {
		require.Equal(t, connect.CodePermissionDenied, connect.CodeOf(err))
		require.ErrorContains(t, err, why)
	}
	_, err = client.Acquire(t.Context(), &quorumlockv1.AcquireRequest{SessionId: session, Name: "secret/1"})
	denied(err, `no acquire of "secret/1"`)
	_, err = client.Describe(t.Context(), &quorumlockv1.DescribeRequest{Name: "secret/1"})
	denied(err, "no describe")
	_, err = client.List(t.Context(), &quorumlockv1.ListRequest{Prefix: "secret"})
	denied(err, "no list")
	_, err = client.ClaimTick(t.Context(), &quorumlockv1.ClaimTickRequest{Job: "secret"})
	denied(err, "no claim")
	events, err := client.Watch(t.Context(), &quorumlockv1.WatchRequest{Prefix: "secret"})
	require.NoError(t, err)
	require.False(t, events.Receive())
	denied(events.Err(), "no list")
	_, err = client.Acquire(t.Context(), &quorumlockv1.AcquireRequest{SessionId: session, Name: "open", Number: 1})
	require.NoError(t, err)
	for tier, name := range map[string]string{"fast": "open", "strict": "fast/open", "slow": "open"} {
		_, err = client.Acquire(t.Context(), &quorumlockv1.AcquireRequest{SessionId: session, Name: name, Tier: tier})
		require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err))
		require.ErrorContains(t, err, `names that begin with "fast/" are of the fast tier`)
	}
	_, _, err = door.Core(node).LockService(&link.Caller{Name: "another"}).Renew(t.Context(), session)
	require.ErrorIs(t, err, quorumlock.ErrSessionExpired)

	// The services of gRPC for load balancers and tools.
	answer, err := server.Client().Post(server.URL+"/grpc.health.v1.Health/Check", "application/json", strings.NewReader("{}"))
	require.NoError(t, err)
	defer answer.Body.Close()
	health, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.Regexp(t, `"SERVING`+"|SERVING_STATUS_SERVING", string(health))
	reflection := grpcreflect.NewClient(server.Client(), server.URL).NewStream(t.Context())
	defer reflection.Close()
	services, err := reflection.ListServices()
	require.NoError(t, err)
	require.Contains(t, services, protoreflect.FullName(quorumlockv1connect.LockServiceName))
}

// A call without a deadline gets one, which leaves room for its wait. A caller's own deadline stays.
func TestServiceBoundsCalls(t *testing.T) {
	t.Parallel()
	node := testcluster.Single(t, quorumlock.Options{})
	deadlines := make(chan time.Time, 1)
	server := httptest.NewServer(NewHandler(node, HandlerOptions{Authorize: func(ctx context.Context, a Access) error {
		if a.Verb != VerbAcquire {
			return nil
		}
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return quorumlock.ErrDenied
	}}))
	t.Cleanup(server.Close)
	client := quorumlockv1connect.NewLockServiceClient(server.Client(), server.URL)
	deadline := func(ctx context.Context) time.Time {
		_, err := client.Acquire(ctx, &quorumlockv1.AcquireRequest{Name: "job", WaitMs: toMillis(time.Hour)})
		require.Equal(t, connect.CodePermissionDenied, connect.CodeOf(err))
		return <-deadlines
	}
	const bound = time.Hour + 15*time.Second
	begun, got := time.Now(), deadline(t.Context())
	require.WithinRange(t, got, begun.Add(bound), time.Now().Add(bound))
	own, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
	defer cancel()
	require.WithinDuration(t, begun.Add(3*time.Hour), deadline(own), time.Hour)
}
