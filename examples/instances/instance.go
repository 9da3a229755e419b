package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
)

// instanceEnv marks a process that the program started as an instance.
const instanceEnv = "QUORUMLOCK_INSTANCES_WORKER"

// exporter is the name of the singleton's election.
const exporter = "exporter"

// inbox returns the name of the lock that an instance holds for as long as it runs.
func inbox(id uint64) string { return fmt.Sprintf("inbox/%d", id) }

// A config is the first value on an instance's standard input. The end of that input stops the instance, as SIGTERM
// stops a pod.
type config struct {
	ID      uint64 // for the audit only
	Address string
	Dir     string
	Parent  string // the URL of the list and the store
	Verbose bool
}

// A report is a line of an instance's standard output. One of Ran and Reached is set.
type report struct {
	Ran     time.Time `json:",omitzero"`  // the planned time of a run of the cron job
	Reached time.Time `json:",omitzero"`  // the start of a call that a quorum answered
	Voters  []string  `json:",omitempty"` // with Reached: the addresses of the voters, sorted
	Hosts   bool      `json:",omitempty"` // with Reached: the instance hosts a replica
	Cluster string    `json:",omitempty"` // with Reached
	Queued  bool      `json:",omitempty"` // with Reached: the instance is a candidate for the singleton
}

// An instance is one process of the service.
type instance struct {
	config
	log *slog.Logger

	mu  sync.Mutex // guards out
	out *json.Encoder
}

func instanceMain() int {
	in := &instance{out: json.NewEncoder(os.Stdout)}
	if err := json.NewDecoder(os.Stdin).Decode(&in.config); err != nil {
		fmt.Fprintln(os.Stderr, "instance: no configuration:", err)
		return exitUsage
	}
	level := slog.LevelWarn
	if in.Verbose {
		level = slog.LevelInfo
	}
	in.log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("instance", in.ID)
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input too
	}()
	if err := in.serve(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "instance:", err)
		return exitFailed
	}
	return exitOK
}

func (in *instance) tell(r report) {
	in.mu.Lock()
	defer in.mu.Unlock()
	_ = in.out.Encode(r) // if the parent is gone, the input ends too
}

// discover asks the parent for the addresses of all instances, where a pod would ask a name server.
func (in *instance) discover(ctx context.Context) (addresses []string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, in.Parent+"/list", nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&addresses)
	return addresses, err
}

// write sends one fenced write to the store. The error matches fencing.ErrStale if the store has seen a newer token.
func (in *instance) write(ctx context.Context, name string, token fencing.Token) error {
	w := write{Instance: in.ID, Lock: name, Token: token, At: time.Now()}
	if err := ctx.Err(); err != nil { // after the clock was read, so the lock was still held at w.At
		return err
	}
	body, err := json.Marshal(w)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, in.Parent+"/write", bytes.NewReader(body))
	if err != nil {
		return err
	}
	httpfence.Set(req.Header, name, token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := httpfence.Check(resp); err != nil || resp.StatusCode == http.StatusOK {
		return err
	}
	return fmt.Errorf("the store answered %s", resp.Status)
}

// reportStatus keeps telling the parent that this instance reaches a quorum, who votes, and whether it campaigns. A real
// service does not need it.
func (in *instance) reportStatus(ctx context.Context, node *quorumlock.Node) error {
	for sleep(ctx, 250*time.Millisecond) {
		began := time.Now()
		candidates, err := election.Candidates(ctx, node, exporter)
		if err != nil {
			in.log.Info("no quorum answered", "err", err)
			continue
		}
		s := node.Status()
		in.tell(report{
			Reached: began,
			Voters:  slices.Sorted(maps.Values(s.Voters)),
			Hosts:   !s.Client,
			Cluster: s.ClusterID,
			Queued:  slices.ContainsFunc(candidates, func(c election.Candidate) bool { return c.Owner == in.Address }),
		})
	}
	return ctx.Err()
}
