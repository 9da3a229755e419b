package manifesttest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"
)

// boot.sh sets these addresses up, in its own network namespace.
const (
	apiProxy       = "http://127.0.0.1:8001"
	nameServerHost = "10.99.0.1"
)

const (
	repository = "../.."
	exampleDir = repository + "/examples/kubernetes"
)

// patience bounds each wait. It allows for several answers that a name server caches, one after the other.
const patience = 5 * time.Minute

// A cluster is the Kubernetes in which sandbox.sh runs the test.
type cluster struct {
	*testing.T
	dir        string // has the directories "state" and "logs"
	namespace  string
	watch      *podWatch
	nameServer *exec.Cmd
}

// connect starts a name server that caches nothing, and begins to keep the pods' logs.
func connect(t *testing.T) *cluster {
	c := &cluster{T: t, dir: os.Getenv("QUORUMLOCK_TEST_KUBERNETES"), namespace: "default"}
	if c.dir == "" {
		t.Skip("needs the Kubernetes that `.ci/run kubernetes` starts")
	}
	// Anywhere else, kubectl would change the cluster of whoever runs the test.
	require.Equal(t, filepath.Join(c.dir, "state", "kubeconfig"), os.Getenv("KUBECONFIG"), "only sandbox.sh may set QUORUMLOCK_TEST_KUBERNETES")
	t.Cleanup(c.stopNameServer)
	c.startNameServer(0)
	c.keepLogs()
	c.watch = watchPods(t)
	return c
}

// inNamespace returns the cluster as a subtest sees it, in a new namespace. Its pods end with the subtest.
func (c *cluster) inNamespace(t *testing.T, namespace string) *cluster {
	own := &cluster{T: t, dir: c.dir, namespace: namespace, watch: c.watch}
	t.Log("in the namespace", namespace)
	require.NoError(t, send(http.MethodPost, apiProxy+"/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, namespace), ""))
	t.Cleanup(func() {
		if t.Failed() {
			pods, _ := exec.Command("kubectl", "--namespace", namespace, "get", "pods", "--output", "wide").CombinedOutput()
			t.Logf("at %s:\n%s", time.Now().Format(time.TimeOnly), pods)
		}
		require.NoError(t, send(http.MethodDelete, apiProxy+"/apis/apps/v1/namespaces/"+namespace+"/deployments", "", ""))
	})
	return own
}

// startNameServer replaces the name server with one that caches each answer for the given time. Its cache begins empty.
func (c *cluster) startNameServer(cache time.Duration) {
	c.Helper()
	c.stopNameServer()
	plugins := fmt.Sprintf("bind %s\nerrors\nloadbalance\nkubernetes cluster.local {\nkubeconfig %s test\nttl 30\n}\n", nameServerHost, os.Getenv("KUBECONFIG"))
	if cache > 0 {
		plugins += fmt.Sprintf("cache %.0f\n", cache.Seconds())
	}
	config := filepath.Join(c.dir, "state", "Corefile")
	require.NoError(c, os.WriteFile(config, []byte(".:53 {\n"+plugins+"}\n"), 0o600))
	c.nameServer = c.startDaemon("coredns", "coredns", "-conf", config)
	c.await("the name server answers", func() bool { return len(c.lookUp("kubernetes")) > 0 })
}

func (c *cluster) stopNameServer() {
	if c.nameServer != nil {
		_ = c.nameServer.Process.Signal(syscall.SIGTERM)
		_ = c.nameServer.Wait()
		c.nameServer = nil
	}
}

// startDaemon starts a program whose exit fails the sandbox. SIGTERM to the returned process stops it without a failure.
func (c *cluster) startDaemon(name string, command ...string) *exec.Cmd {
	c.Helper()
	daemon := exec.Command("./daemon.sh", append([]string{c.dir, name}, command...)...)
	require.NoError(c, daemon.Start())
	return daemon
}

// lookUp returns the addresses of a Service as the pods get them, or none if the lookup fails.
func (c *cluster) lookUp(service string) []string {
	addresses, _ := net.DefaultResolver.LookupHost(c.Context(), service+"."+c.namespace+".svc.cluster.local.")
	return addresses
}

// keepLogs links the log of each container into logs/pods/NAMESPACE, since the kubelet deletes it with the pod.
func (c *cluster) keepLogs() {
	t := c.T // subtests replace c.T
	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	t.Cleanup(func() { stop(); <-stopped })
	go func() {
		defer close(stopped)
		linked := make(map[string]bool)
		for tick := time.Tick(500 * time.Millisecond); ctx.Err() == nil; <-tick {
			// The path ends in NODE/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log.
			files, _ := filepath.Glob(filepath.Join(c.dir, "state", "podlogs", "*", "*", "*", "*.log"))
			for _, file := range files {
				if linked[file] {
					continue
				}
				linked[file] = true
				namespace, pod, _ := strings.Cut(filepath.Base(filepath.Dir(filepath.Dir(file))), "_")
				kept := filepath.Join(c.dir, "logs", "pods", namespace)
				if err := cmp.Or(os.MkdirAll(kept, 0o700), os.Link(file, filepath.Join(kept, pod+"_"+filepath.Base(file)))); err != nil && !os.IsExist(err) && !os.IsNotExist(err) {
					t.Error(err)
					return
				}
			}
		}
	}()
}

func (c *cluster) podLogs() string { return filepath.Join(c.dir, "logs", "pods", c.namespace) }

// processName names a process of the pod as keepLogs names its log.
func processName(p core.Pod, restarts int32) string {
	return fmt.Sprintf("%s_%s_%d", p.Name, p.UID, restarts)
}

func currentProcessName(p core.Pod) string {
	return processName(p, p.Status.ContainerStatuses[0].RestartCount)
}

func (c *cluster) try(stdin string, args ...string) error {
	cmd := exec.CommandContext(c.Context(), "kubectl", append([]string{"--namespace", c.namespace}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("kubectl %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

func (c *cluster) kubectl(args ...string) {
	c.Helper()
	require.NoError(c, c.try("", args...))
}

var client = &http.Client{Timeout: 15 * time.Second}

func newRequest(method, url, body, token string) (*http.Request, error) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err == nil && token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return request, err
}

// send sends a request with a JSON body, and with a bearer token unless that is empty.
func send(method, url, body, token string) error {
	request, err := newRequest(method, url, body, token)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	r, err := client.Do(request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if r.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s: %s", url, r.Status, text)
	}
	return err
}

// getJSON gets a document, with a bearer token unless that is empty.
func getJSON(url, token string, into any) error {
	request, err := newRequest(http.MethodGet, url, "", token)
	if err != nil {
		return err
	}
	r, err := client.Do(request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, r.Status)
	}
	return json.NewDecoder(r.Body).Decode(into)
}

// pods returns the pods with the label app=app by name, and how many of them are ready and not terminating.
func (c *cluster) pods() (pods map[string]core.Pod, ready int) { return c.podsOf("app") }

func (c *cluster) podsOf(app string) (pods map[string]core.Pod, ready int) {
	pods = make(map[string]core.Pod)
	for _, p := range c.watch.list(c.namespace, app) {
		pods[p.Name] = p
		if isReady(p) {
			ready++
		}
	}
	return pods, ready
}

func (c *cluster) evict(pod string) error {
	return c.try(fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, pod),
		"create", "--raw", "/api/v1/namespaces/"+c.namespace+"/pods/"+pod+"/eviction", "-f", "-")
}

// logged counts a text in the logs of all pods.
func (c *cluster) logged(text string) (n int) {
	c.Helper()
	files, err := filepath.Glob(filepath.Join(c.podLogs(), "*.log"))
	require.NoError(c, err)
	for _, file := range files {
		log, err := os.ReadFile(file)
		require.NoError(c, err)
		n += strings.Count(string(log), text)
	}
	return n
}

func isReady(p core.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(is core.PodCondition) bool {
		return is.Type == core.PodReady && is.Status == core.ConditionTrue
	})
}

func podURL(p core.Pod, path string) string {
	return "http://" + net.JoinHostPort(p.Status.PodIP, "8080") + path
}

// status returns the status with which the pod answers the operator's request for a path under a host name, or 0.
func status(p core.Pod, host, path string) int {
	request, err := newRequest(http.MethodGet, podURL(p, path), "", operatorToken)
	if err != nil {
		return 0
	}
	request.Host = host
	response, err := client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	return response.StatusCode
}

// commands returns the shell blocks of a section of a page.
func (c *cluster) commands(page, heading string) []string {
	c.Helper()
	return codeBlocks(c.T, page, heading, "sh")
}

// codeBlocks returns the blocks of a language in a section of a page.
func codeBlocks(t *testing.T, page, heading, language string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, page))
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, block[1])
	}
	require.NotEmpty(t, blocks, "%s has no %s block under %q", page, language, heading)
	return blocks
}

// shell runs a script in a directory.
func (c *cluster) shell(dir, script string) {
	c.Helper()
	require.NoError(c, c.tryShell(dir, script))
}

func (c *cluster) tryShell(dir, script string) error {
	cmd := exec.CommandContext(c.Context(), "bash", "-euo", "pipefail", "-c", `kubectl() { command kubectl --namespace "$0" "$@"; }; `+script, c.namespace)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

// findProcess returns the process of the pod's application, or nil. Only those of the sandbox's PID namespace are in /proc.
func findProcess(p core.Pod) *os.Process {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		dir := filepath.Join("/proc", entry.Name())
		pid, err := strconv.Atoi(entry.Name())
		if program, _ := os.Readlink(filepath.Join(dir, "exe")); err != nil || program != "/app" {
			continue
		}
		if cgroups, _ := os.ReadFile(filepath.Join(dir, "cgroup")); bytes.Contains(cgroups, []byte(p.UID)) {
			process, _ := os.FindProcess(pid)
			return process
		}
	}
	return nil
}

func (c *cluster) process(p core.Pod) *os.Process {
	c.Helper()
	process := findProcess(p)
	require.NotNil(c, process, "no process runs in %s", p.Name)
	return process
}

// kill sends SIGKILL, and returns a time after which the process does nothing.
func (c *cluster) kill(process *os.Process) time.Time {
	c.Helper()
	if err := process.Kill(); !errors.Is(err, os.ErrProcessDone) { // the kubelet kills a deleted pod too
		require.NoError(c, err)
	}
	return time.Now()
}

func (c *cluster) await(what string, is func() bool) {
	c.Helper()
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	for limit := time.After(patience); !is(); {
		select {
		case <-tick.C:
		case <-limit:
			c.Fatalf("waited %v in vain until %s", patience, what)
		}
	}
}
