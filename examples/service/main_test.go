package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const patience = testenv.Patience

// ask sends a request until it is answered with 200, and returns the answer.
func ask(t *testing.T, method, url string) string {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for limit := time.After(patience); ; {
		last := ""
		if r, err := http.DefaultClient.Do(must(http.NewRequestWithContext(t.Context(), method, url, nil))); err == nil {
			body, _ := io.ReadAll(r.Body)
			_ = r.Body.Close()
			if last = string(body); r.StatusCode == http.StatusOK {
				return last
			}
		}
		select {
		case <-tick.C:
		case <-limit:
			t.Fatalf("%s is not answered: %s", url, last)
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Five processes that are asked at once to pay the same invoice pay it once. One that is told to end ends cleanly.
func TestFive(t *testing.T) {
	t.Parallel()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	addresses, release, err := ports.Claim("127.0.0.1", 10)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	dir := t.TempDir()
	var stop [5]context.CancelFunc
	var ended [5]chan error
	for i := range 5 {
		env := map[string]string{
			"QUORUMLOCK_PEERS": strings.Join(addresses[:5], ","), "QUORUMLOCK_ADDRESS": addresses[i], "QUORUMLOCK_DIR": filepath.Join(dir, fmt.Sprint(i)),
			"HTTP": addresses[5+i], "LEDGER": filepath.Join(dir, "ledger.db"),
		}
		var ctx context.Context
		ctx, stop[i] = context.WithCancel(t.Context())
		ended[i] = make(chan error, 1)
		go func() { ended[i] <- run(ctx, func(name string) string { return env[name] }) }()
	}
	paid := make(chan string, 5)
	var asking sync.WaitGroup
	for _, web := range addresses[5:] {
		asking.Go(func() { paid <- ask(t, http.MethodPost, "http://"+web+"/invoices/4711/pay") })
	}
	if asking.Wait(); t.Failed() {
		for i := range 5 {
			stop[i]()
			t.Logf("process %d: %v", i+1, <-ended[i])
		}
		return
	}
	first := <-paid
	if !regexp.MustCompile(`^invoice/4711 is paid, with fencing token \d{16}\n$`).MatchString(first) {
		t.Error(first)
	}
	for range 4 {
		if again := <-paid; again != first {
			t.Errorf("%q after %q", again, first)
		}
	}
	for path, says := range map[string]string{"/live": "ok", "/ready": "ok", "/metrics": "quorumlock_", "/quorumlock/": "<html"} {
		if page := ask(t, http.MethodGet, "http://"+addresses[5]+path); !strings.Contains(page, says) {
			t.Errorf("%s says %s", path, page)
		}
	}
	for i := range 5 {
		stop[i]()
		if err := <-ended[i]; err != nil {
			t.Error(err)
		}
		if i == 0 {
			ask(t, http.MethodPost, "http://"+addresses[6]+"/invoices/4712/pay") // the others go on
		}
	}
}

// The examples for Compose and Nomad describe five replicas that agree on who they are.
func TestDeployments(t *testing.T) {
	var compose struct {
		Services map[string]struct{ Environment map[string]string }
	}
	if err := yaml.Unmarshal(must(os.ReadFile("compose.yaml")), &compose); err != nil {
		t.Fatal(err)
	}
	environments := map[string][]map[string]string{"compose.yaml": nil, "nomad.hcl": nil}
	for _, s := range compose.Services {
		environments["compose.yaml"] = append(environments["compose.yaml"], withSecret(t, s.Environment))
	}
	for i := range 5 {
		env := make(map[string]string)
		for _, m := range regexp.MustCompile(`(?m)^ +([A-Z_]+) += "(.*?)"`).FindAllStringSubmatch(string(must(os.ReadFile("nomad.hcl"))), -1) {
			env[m[1]] = strings.ReplaceAll(m[2], "${NOMAD_ALLOC_INDEX}", fmt.Sprint(i))
		}
		for _, m := range regexp.MustCompile(`(?m)^ +([A-Z_]+)=\{\{ \.\w+\.Value `).FindAllStringSubmatch(string(must(os.ReadFile("nomad.hcl"))), -1) {
			env[m[1]] = strings.Repeat("s", 32) // from the template
		}
		environments["nomad.hcl"] = append(environments["nomad.hcl"], env)
	}
	for file, all := range environments {
		addresses := make(map[string]bool)
		for _, env := range all {
			o, err := app.FromEnv(func(name string) string { return env[name] })
			if err != nil || len(o.Peers) != 5 || o.Dir == "" || o.Listen != ":7000" || len(o.Secrets) != 1 || env["OPERATOR_TOKEN"] == "" {
				t.Errorf("%s: %+v %v", file, o, err)
			}
			addresses[o.Address] = true
		}
		if len(all) != 5 || len(addresses) != 5 {
			t.Errorf("%s: replicas %v", file, addresses)
		}
	}
}

// withSecret fills in the secret, which a Compose file must require from its surroundings.
func withSecret(t *testing.T, env map[string]string) map[string]string {
	require.Regexp(t, `^\$\{QUORUMLOCK_SECRET:\?[^}]+\}$`, env["QUORUMLOCK_SECRET"])
	env["QUORUMLOCK_SECRET"] = strings.Repeat("s", 32)
	return env
}

// The containers of the scaled service discover its own name, and share only the ledger.
func TestScaledComposeService(t *testing.T) {
	var compose struct {
		Services map[string]struct {
			Environment map[string]string
			Volumes     []string
		}
	}
	require.NoError(t, yaml.Unmarshal(must(os.ReadFile("compose.scaled.yaml")), &compose))
	require.Len(t, compose.Services, 1)
	for name, s := range compose.Services {
		env := withSecret(t, s.Environment)
		o, err := app.FromEnv(func(variable string) string { return env[variable] })
		require.NoError(t, err)
		require.Len(t, o.Secrets, 1)
		require.NotEmpty(t, env["OPERATOR_TOKEN"], "nobody could read the dashboard")
		require.Equal(t, name+":7000", s.Environment["QUORUMLOCK_DISCOVER"])
		require.Empty(t, o.Dir, "each grant would wait for an fsync")
		shared := path.Dir(s.Environment["LEDGER"])
		require.Equal(t, []string{"ledger:" + shared, "/tmp"}, s.Volumes)
	}
}

// By default, Nomad restarts every task whose template changes, which is all five at once.
func TestNomadTemplatesRestartNothing(t *testing.T) {
	job := string(must(os.ReadFile("nomad.hcl")))
	if templates, quiet := strings.Count(job, "template {"), strings.Count(job, `change_mode = "noop"`); templates == 0 || quiet != templates {
		t.Errorf(`%d of %d templates have change_mode = "noop"`, quiet, templates)
	}
}
