package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A process is one of five services, with its variables.
type process struct {
	*testing.T
	env  map[string]string
	stop func() // returns when it has ended
}

// newFive returns five services that have not started. list is QUORUMLOCK_PEERS or QUORUMLOCK_MEMBERS.
// They mostly wait, so it makes the test parallel.
func newFive(t *testing.T, list string) (all []*process) {
	t.Parallel()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	addresses, dir := testenv.FreeAddresses(t, 10), t.TempDir()
	entries := slices.Clone(addresses[:5])
	if list == "QUORUMLOCK_MEMBERS" {
		for i := range entries {
			entries[i] = fmt.Sprintf("%d=%s", i+1, entries[i])
		}
	}
	for i := range 5 {
		all = append(all, &process{T: t, env: map[string]string{
			list: strings.Join(entries, ","), "QUORUMLOCK_ADDRESS": addresses[i], "QUORUMLOCK_DIR": filepath.Join(dir, fmt.Sprint(i)),
			"HTTP": addresses[5+i], "LEDGER": filepath.Join(dir, "ledger.db"), "OPERATOR_TOKEN": "secret",
		}})
	}
	return all
}

// startAll starts services and waits until all are ready.
func startAll(all []*process) []*process {
	for _, p := range all {
		p.start()
	}
	for _, p := range all {
		ask(p.T, http.MethodGet, p.url("/ready"))
	}
	return all
}

func (p *process) getenv(name string) string { return p.env[name] }

func (p *process) url(path string) string { return "http://" + p.env["HTTP"] + path }

func (p *process) start() {
	ctx, cancel := context.WithCancel(p.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := run(ctx, p.getenv); ctx.Err() == nil {
			p.Errorf("%s has ended: %v", p.env["QUORUMLOCK_ADDRESS"], err)
		}
	}()
	p.stop = func() { cancel(); <-ended }
	p.Cleanup(p.stop)
}

func (p *process) wipe() {
	p.stop()
	if err := os.RemoveAll(p.env["QUORUMLOCK_DIR"]); err != nil {
		p.Fatal(err)
	}
}

// voters returns the voters' ids by address, as this process knows them.
func (p *process) voters() map[string]uint64 {
	var page api.Cluster
	if err := json.Unmarshal([]byte(ask(p.T, http.MethodGet, p.url("/quorumlock/cluster.json"))), &page); err != nil {
		p.Fatal(err)
	}
	voters := make(map[string]uint64)
	for _, m := range page.Members {
		if m.Voting {
			voters[m.Address] = m.Replica
		}
	}
	return voters
}

// replaced returns an error unless five vote, and this process is one of them under a new id.
func (p *process) replaced() error {
	if voters := p.voters(); len(voters) != 5 || voters[p.env["QUORUMLOCK_ADDRESS"]] <= 5 {
		return fmt.Errorf("the voters are %v", voters)
	}
	return nil
}

// knowsAllDisks returns an error unless this process has learned from the log which disk each of the five has.
func (p *process) knowsAllDisks() error {
	store, err := peer.OpenStore(filepath.Join(p.env["QUORUMLOCK_DIR"], "peers.json"))
	if err == nil && len(store.Bindings()) < 5 {
		return fmt.Errorf("%s knows only the disks %v", p.env["QUORUMLOCK_ADDRESS"], store.Bindings())
	}
	return err
}

// await repeats try until it succeeds.
func await(t *testing.T, try func() error) {
	t.Helper()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	limit := time.After(patience)
	for err := try(); err != nil; err = try() {
		select {
		case <-tick.C:
		case <-limit:
			t.Fatal(err)
		}
	}
}

// With QUORUMLOCK_PEERS, a process with an empty directory is alive but not ready, until it has its predecessor's vote.
func TestWipedProcessIsReadyOnceItVotes(t *testing.T) {
	all := startAll(newFive(t, "QUORUMLOCK_PEERS"))
	wiped, away := all[4], all[2:4]
	paid := ask(t, http.MethodPost, wiped.url("/invoices/4711/pay"))
	wiped.wipe()
	for _, p := range away { // without a majority it cannot heal before the probes are checked
		p.stop()
	}
	wiped.start()
	ask(t, http.MethodGet, wiped.url("/live"))
	r := must(http.Get(wiped.url("/ready")))
	defer r.Body.Close()
	if r.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("/ready answers %s: %s", r.Status, must(io.ReadAll(r.Body)))
	}
	for _, p := range away {
		p.start()
	}
	ask(t, http.MethodGet, wiped.url("/ready"))
	if err := wiped.replaced(); err != nil {
		t.Errorf("it is ready, but %v", err)
	}
	if again := ask(t, http.MethodPost, wiped.url("/invoices/4711/pay")); again != paid {
		t.Errorf("%q after %q", again, paid)
	}
}

// With QUORUMLOCK_MEMBERS, a wiped process is refused, and what its error says to do works, given the operator's token.
func TestWipedProcessIsReplacedByHand(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds the command-line tool")
	}
	binary, backup := filepath.Join(t.TempDir(), "quorumlock.exe"), filepath.Join(t.TempDir(), "backup")
	if out, err := exec.Command("go", "build", "-o", binary, "github.com/quorumlock/quorumlock/cmd/quorumlock").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	all := startAll(newFive(t, "QUORUMLOCK_MEMBERS"))
	for _, p := range all { // before that, a handshake with an empty directory can succeed, and its files are then kept
		await(t, p.knowsAllDisks)
	}
	wiped := all[4]
	wiped.wipe()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	refusal := run(ctx, wiped.getenv)
	advice := regexp.MustCompile("QUORUMLOCK_JOIN=([^)]+)\\).*`quorumlock (members replace [^`]+)`").FindStringSubmatch(fmt.Sprint(refusal))
	if advice == nil {
		t.Fatalf("its start ends with %v", refusal)
	}
	if left, _ := os.ReadDir(wiped.env["QUORUMLOCK_DIR"]); len(left) > 0 {
		t.Fatalf("the refused start leaves %v", left)
	}
	wiped.env["QUORUMLOCK_JOIN"] = advice[1]
	wiped.start()

	cli := func(header string, args []string) ([]byte, error) {
		cmd := exec.CommandContext(t.Context(), binary, args...)
		cmd.Env = append(os.Environ(), "QUORUMLOCK_URL="+all[0].url("/quorumlock/"), "QUORUMLOCK_HEADER="+header)
		return cmd.CombinedOutput()
	}
	for _, args := range [][]string{strings.Fields(advice[2]), {"backup", backup}} {
		if out, err := cli("", args); err == nil || !strings.Contains(string(out), "OPERATOR_TOKEN") {
			t.Fatalf("%v without the token: %v: %s", args, err, out)
		}
		await(t, func() error {
			out, err := cli("Authorization: Bearer secret", args)
			if err != nil && !strings.Contains(string(out), "replica is alive") { // it was heard just now
				t.Fatalf("%v: %v: %s", args, err, out)
			}
			return err
		})
	}
	ask(t, http.MethodGet, wiped.url("/ready"))
	await(t, wiped.replaced)
	if out, err := exec.CommandContext(t.Context(), binary, "restore", backup).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// One replica grows to five when all get the longer list, as docs/PEERS.md says.
func TestOneGrowsToFive(t *testing.T) {
	all := newFive(t, "QUORUMLOCK_PEERS")
	first := all[0]
	first.env["QUORUMLOCK_MEMBERS"] = "1=" + first.env["QUORUMLOCK_ADDRESS"]
	startAll(all[:1])
	first.stop()
	delete(first.env, "QUORUMLOCK_MEMBERS")
	startAll(all)
	for _, p := range all {
		if voters := p.voters(); voters[first.env["QUORUMLOCK_ADDRESS"]] != 1 || voters[p.env["QUORUMLOCK_ADDRESS"]] == 0 {
			t.Errorf("%s is ready, and the voters are %v", p.env["QUORUMLOCK_ADDRESS"], voters)
		}
	}
}
