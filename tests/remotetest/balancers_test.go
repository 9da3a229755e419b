package remotetest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/remote"
	v1 "github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// A balancer is a running haproxy or nginx.
type balancer struct {
	url, grpcURL string
	clientURLs   []string
}

// startBalancer runs the configuration that examples/gateway has for a program, in front of five URLs.
func startBalancer(t *testing.T, program string, replicas []string) balancer {
	name := map[string]string{"haproxy": "haproxy.cfg", "nginx": "nginx.conf"}[program]
	example, err := os.ReadFile(filepath.Join("../../examples/gateway", name))
	require.NoError(t, err)
	conf := string(example)
	for i, url := range replicas {
		conf = strings.ReplaceAll(conf, fmt.Sprintf("10.0.0.%d:7100", i+1), strings.TrimPrefix(url, "http://"))
	}
	fronts := testenv.FreeAddresses(t, 2)
	conf = strings.NewReplacer("bind :7100", "bind "+fronts[0], "listen 7100", "listen "+fronts[0], "listen 7101", "listen "+fronts[1]).Replace(conf)
	url := "http://" + fronts[0]
	if program == "haproxy" {
		file := filepath.Join(t.TempDir(), "haproxy.cfg")
		require.NoError(t, os.WriteFile(file, []byte(conf), 0o600))
		testenv.StartServer(t, exec.Command(testenv.Program(t, "haproxy"), "-db", "-f", file), fronts[0])
		return balancer{url, url, []string{url}}
	}
	startNginx(t, conf, fronts[1])
	return balancer{url, "http://" + fronts[1], []string{url + "/1", url + "/2", url + "/3", url + "/4", url + "/5"}}
}

// startNginx runs one process that writes only to a directory of the test.
func startNginx(t *testing.T, conf, address string) {
	dir := t.TempDir()
	conf = "daemon off; master_process off; pid pid;\n" + strings.Replace(conf, "http {", "http { access_log off; client_body_temp_path tmp; "+
		"proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;", 1)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(conf), 0o600))
	testenv.StartServer(t, exec.Command(testenv.Program(t, "nginx"), "-e", "stderr", "-p", dir, "-c", "nginx.conf"), address)
}

// jsonCaller calls over HTTP/1.1.
func jsonCaller(t *testing.T, url string) caller {
	client := &http.Client{Transport: new(http.Transport)}
	t.Cleanup(client.CloseIdleConnections)
	return func(ctx context.Context, method string, request, response any) error {
		body, err := protojson.Marshal(request.(proto.Message))
		if err != nil {
			return err
		}
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/"+quorumlockv1connect.LockServiceName+"/"+method, bytes.NewReader(body))
		if err != nil {
			return err
		}
		r.Header.Set("Content-Type", "application/json")
		answer, err := client.Do(r)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if body, err = io.ReadAll(answer.Body); err != nil || answer.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s: %v", answer.Status, body, err)
		}
		return protojson.Unmarshal(body, response.(proto.Message))
	}
}

// A freezer stops answering once it is frozen.
type freezer struct {
	http.Handler
	frozen atomic.Bool
}

func (s *freezer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.frozen.Load() {
		_, _ = io.Copy(io.Discard, r.Body) // or the server does not notice a hang-up
		<-r.Context().Done()
		return
	}
	s.Handler.ServeHTTP(w, r)
}

func TestBehindBalancer(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"haproxy", "nginx"} {
		t.Run(program, func(t *testing.T) {
			t.Parallel()
			testenv.Program(t, program)
			cluster := testcluster.Locktest(t, locktest.Config{Options: func(o *quorumlock.Options) {
				o.ElectionTimeout = 2 * time.Second // a replica ends all waits if a busy machine delays its leader for longer
			}})
			freezers, servers := make(map[uint64]*freezer), make(map[uint64]*httptest.Server)
			var urls []string
			for _, id := range cluster.Replicas() {
				freezers[id] = &freezer{Handler: remote.NewHandler(cluster.Node(id), allowAll)}
				servers[id] = serveStreams(t, freezers[id], 0)
				urls = append(urls, servers[id].URL)
			}
			front := startBalancer(t, program, urls)
			json, grpc := jsonCaller(t, front.url), grpcCaller(t, front.grpcURL)

			t.Run("Go client and Watch", func(t *testing.T) { requireWatchSeesClient(t, front.clientURLs, front.url) })
			t.Run("gRPC waits", func(t *testing.T) { requireRenewalBesideWaits(t, cluster.Node(1), grpc, 300) })
			t.Run("two of five fail", func(t *testing.T) {
				session := json.open(t)
				followers, err := cluster.Followers(soon(t))
				require.NoError(t, err)
				freezers[followers[0]].frozen.Store(true)
				cluster.Isolate(followers[1])
				requireRoundOfRenewals(t, json, session)
				require.NoError(t, servers[followers[1]].Config.Close())
				requireRoundOfRenewals(t, grpc, session)
			})
		})
	}
}

// allowAll admits the callers behind a balancer.
var allowAll = remote.HandlerOptions{Authorize: func(context.Context, remote.Access) error { return nil }}

// A caller without credentials learns the remedy in every protocol.
func TestRefusalPassesABalancer(t *testing.T) {
	t.Parallel()
	handler := remote.NewHandler(testcluster.Single(t, quorumlock.Options{}), remote.HandlerOptions{})
	replica := serveStreams(t, handler, 0) // the balancers' files must make their callers count as remote
	for _, program := range []string{"haproxy", "nginx"} {
		t.Run(program, func(t *testing.T) {
			testenv.Program(t, program)
			front := startBalancer(t, program, slices.Repeat([]string{replica.URL}, 5))
			for _, call := range []caller{jsonCaller(t, front.url), grpcCaller(t, front.grpcURL)} {
				err := call(soon(t), "OpenSession", &v1.OpenSessionRequest{Numbered: true}, new(v1.OpenSessionResponse))
				require.ErrorContains(t, err, "HandlerOptions.Authorize")
			}
		})
	}
}

// requireRoundOfRenewals waits for five renewals in a row, which a balancer that does not fail over never delivers.
func requireRoundOfRenewals(t *testing.T, call caller, session string) {
	ctx := soon(t)
	for renewed := 0; renewed < 5; renewed++ {
		if err := call(ctx, "KeepAlive", &v1.KeepAliveRequest{SessionId: session}, new(v1.KeepAliveResponse)); err != nil {
			require.NoError(t, ctx.Err(), "%v", err)
			renewed = -1
			testenv.Breathe()
		}
	}
}

// requireWatchSeesClient takes a lock with a Go client, and waits for it to show in a Watch.
func requireWatchSeesClient(t *testing.T, clientURLs []string, watchURL string) {
	client := (&service{urls: clientURLs}).connect(t, "worker", nil)
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	_, err := client.Acquire(ctx, "watched/report")
	require.NoError(t, err)
	events, err := quorumlockv1connect.NewLockServiceClient(&http.Client{Transport: new(http.Transport)}, watchURL).
		Watch(ctx, &v1.WatchRequest{Prefix: "watched/"})
	require.NoError(t, err)
	for events.Receive() {
		if strings.Contains(events.Msg().String(), "watched/report") {
			return
		}
	}
	require.Fail(t, "the stream ended", "%v", events.Err())
}

func TestWatchBehindPlainNginx(t *testing.T) {
	t.Parallel()
	testenv.Program(t, "nginx")
	replica := serveStreams(t, remote.NewHandler(testcluster.Single(t, quorumlock.Options{}), allowAll), 0).URL
	front := testenv.FreeAddresses(t, 1)[0]
	startNginx(t, fmt.Sprintf("events {} http { server { listen %s; location / { proxy_pass %s; } } }", front, replica), front)
	requireWatchSeesClient(t, []string{replica}, "http://"+front)
}
