package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const patience = testenv.Patience

// A pod is one run of the application.
type pod struct {
	web  string
	stop context.CancelFunc
	over chan error
}

func startPod(env map[string]string) *pod {
	ctx, cancel := context.WithCancel(context.Background())
	p := &pod{web: env["HTTP"], stop: cancel, over: make(chan error, 1)}
	go func() { p.over <- run(ctx, func(name string) string { return env[name] }) }()
	return p
}

func replicas(port string) string {
	return fmt.Sprintf("http://127.0.2.0:%[1]s,http://127.0.2.1:%[1]s,http://127.0.2.2:%[1]s", port)
}

// start starts a pod of the StatefulSet.
func start(ordinal int, web, port, dir string) *pod {
	return startPod(map[string]string{
		"QUORUMLOCK_PEERS":   fmt.Sprintf("127.0.1.0:%[1]s,127.0.1.1:%[1]s,127.0.1.2:%[1]s", port),
		"QUORUMLOCK_ADDRESS": fmt.Sprintf("127.0.1.%d:%s", ordinal, port), "QUORUMLOCK_DIR": dir,
		"HTTP": web, "CLIENTS": fmt.Sprintf("127.0.2.%d:%s", ordinal, port),
		"POD_INDEX": fmt.Sprint(ordinal), "REPLICAS": replicas(port), "OPERATOR_TOKEN": "secret",
	})
}

// startWorker starts a pod of the Deployment.
func startWorker(web, port string) *pod {
	return startPod(map[string]string{"POD_NAME": "worker-x7k2p", "HTTP": web, "REPLICAS": replicas(port), "OPERATOR_TOKEN": "secret"})
}

// answers waits until a path is answered with a status, which must be before the pod ends.
func (p *pod) answers(t *testing.T, path string, want int) {
	t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for limit := time.After(patience); ; {
		if r, err := http.Get("http://" + p.web + path); err == nil {
			_ = r.Body.Close()
			if r.StatusCode == want {
				return
			}
		}
		select {
		case <-tick.C:
		case err := <-p.over:
			t.Fatalf("it ended: %v", err)
		case <-limit:
			t.Fatalf("%s is not answered with %d", path, want)
		}
	}
}

func (p *pod) end(t *testing.T) {
	t.Helper()
	p.stop()
	select {
	case err := <-p.over:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(patience):
		t.Fatal("it does not end")
	}
}

// free returns an address that stays free for the test: a pod that is replaced wants it back.
func free(t *testing.T, host string) string {
	addresses, release, err := ports.Claim(host, 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return addresses[0]
}

// The pods start together and are replaced in turn, as in a StatefulSet. A pod beyond the list is a client. Without a quorum,
// a pod still serves what needs no lock.
//
// In hazelcast/hazelcast-kubernetes#262 and hazelcast/hazelcast#24912, a cluster without persistence needed an
// operator after its pods had restarted.
func TestRollingUpdate(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs three addresses on loopback")
	}
	_, port, err := net.SplitHostPort(free(t, "127.0.1.0"))
	if err != nil {
		t.Fatal(err)
	}
	var pods [3]*pod
	var dirs [3]string
	for i := range pods {
		dirs[i] = t.TempDir()
		pods[i] = start(i, free(t, "127.0.0.1"), port, dirs[i])
	}
	for _, p := range pods {
		p.answers(t, "/live", http.StatusOK)
		p.answers(t, "/ready", http.StatusOK)
	}
	worker := startWorker(free(t, "127.0.0.1"), port)
	worker.answers(t, "/ready", http.StatusOK)
	sixth := start(5, free(t, "127.0.0.1"), port, t.TempDir())
	for _, p := range []*pod{pods[0], worker, sixth} {
		p.answers(t, "/ready", http.StatusOK)
		p.answers(t, "/metrics", http.StatusOK)
	}
	sixth.end(t)
	for i := len(pods) - 1; i >= 0; i-- {
		pods[i].end(t)
		pods[i] = start(i, pods[i].web, port, dirs[i])
		for _, p := range append(pods[:], worker) {
			p.answers(t, "/ready", http.StatusOK)
		}
	}
	worker.end(t)
	pods[1].end(t)
	pods[2].end(t)
	pods[0].answers(t, "/ready", http.StatusServiceUnavailable)
	pods[0].answers(t, "/live", http.StatusOK)
	pods[0].answers(t, "/", http.StatusOK)
	pods[0].stop()
	<-pods[0].over // its releases may fail without a quorum
}

// A client that reaches no replica serves what needs no lock, and ends cleanly.
func TestClientServesBeforeItConnects(t *testing.T) {
	worker := startPod(map[string]string{"HTTP": free(t, "127.0.0.1"), "REPLICAS": "http://" + free(t, "127.0.0.1")})
	worker.answers(t, "/live", http.StatusOK)
	worker.answers(t, "/", http.StatusOK)
	worker.answers(t, "/ready", http.StatusServiceUnavailable)
	worker.end(t)
}

func TestDashboardAnswersUnderTheServicesName(t *testing.T) {
	p := startPod(map[string]string{"QUORUMLOCK_DEV": "1", "HTTP": free(t, "127.0.0.1"), "DASHBOARD_HOSTS": "app app.default", "OPERATOR_TOKEN": "secret"})
	defer p.end(t)
	p.answers(t, "/ready", http.StatusOK)
	for host, want := range map[string]int{"app": http.StatusOK, "app.default:80": http.StatusOK, "other": http.StatusMisdirectedRequest} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.web+"/quorumlock/", nil)
		require.NoError(t, err)
		request.Host = host
		request.Header.Set("Authorization", "Bearer secret")
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, want, response.StatusCode, host)
	}
}
