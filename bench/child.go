package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// childEnv marks a process that the program started to run a system in.
const childEnv = "QUORUMLOCK_BENCH_CHILD"

// An order is what the parent tells a child to do; Do is the name of a method in
// serve.go. Each is answered by one reply.
type order struct {
	Do      string
	System  string            `json:",omitempty"`
	With    string            `json:",omitempty"`
	Dir     string            `json:",omitempty"`
	ID      uint64            `json:",omitempty"`
	Members map[uint64]string `json:",omitempty"`
	Web     string            `json:",omitempty"` // where a replica serves clients
	TLS     string            `json:",omitempty"` // the directory with a replica's certificate
	Where   string            `json:",omitempty"`
	Name    string            `json:",omitempty"`
	Names   []string          `json:",omitempty"`
	Callers int               `json:",omitempty"`
	Locks   int               `json:",omitempty"`
	Groups  int               `json:",omitempty"`
	Rate    float64           `json:",omitempty"` // acquires and releases a second
	Fast    float64           `json:",omitempty"` // which part of them is for names of the fast tier
	Warm    time.Duration     `json:",omitempty"`
	For     time.Duration     `json:",omitempty"`
	TTL     time.Duration     `json:",omitempty"`
	Profile string            `json:",omitempty"`
	Delay   time.Duration     `json:",omitempty"` // the round trip between two members of a cluster

	At         time.Time     `json:",omitzero"`  // when Warm begins, so that processes measure the same window
	Deadline   time.Duration `json:",omitempty"` // of each acquire of an offer
	TimeWarmUp bool          `json:",omitempty"` // an offer reports the acquires of Warm too
	Tail       tail          `json:",omitzero"`
}

// profiled is an order to one of several processes, whose profiles go to files of their own.
func (o order) profiled(id uint64) order {
	if o.Profile != "" {
		o.Profile = fmt.Sprintf("%s-%d.pprof", strings.TrimSuffix(o.Profile, ".pprof"), id)
	}
	return o
}

type reply struct {
	Error  string             `json:",omitempty"`
	Values map[string]float64 `json:",omitempty"`
	Text   string             `json:",omitempty"`
	Times  []time.Duration    `json:",omitempty"` // what each acquire took
	Fast   []time.Duration    `json:",omitempty"` // and each of the fast tier

	WarmUp, WarmUpFast []time.Duration `json:",omitempty"` // as Times and Fast, before the measured window

	Refused   []time.Duration `json:",omitempty"` // what each refusal with ErrBusy took
	Intervals []interval      `json:",omitempty"`
	Seconds   []second        `json:",omitempty"`
	Terms     []termChange    `json:",omitempty"`
}

// A child is a process in which one system, or one replica, runs. Each system has
// a process of its own, so that none pays for another's garbage.
type child struct {
	*subprocess.Process
	replies chan reply
}

// startChild starts a build of this program as a child. What it writes to standard
// error goes to the file log.
func startChild(program, log string) (*child, error) {
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), childEnv+"=1")
	return startCommand(cmd, log)
}

// startCommand starts any program that answers orders.
func startCommand(cmd *exec.Cmd, log string) (_ *child, err error) {
	subprocess.NewGroup(cmd)
	c := &child{replies: make(chan reply, 1)}
	if c.Process, err = subprocess.Start(cmd, subprocess.Options{LogFile: log, ReadStdout: c.readReplies}); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *child) readReplies(stdout io.Reader) {
	for dec := json.NewDecoder(stdout); ; {
		var r reply
		if dec.Decode(&r) != nil {
			return
		}
		c.replies <- r
	}
}

// ask sends an order and waits for its reply.
func (c *child) ask(ctx context.Context, o order) (reply, error) {
	if err := json.NewEncoder(c.Stdin).Encode(o); err != nil {
		return reply{}, fmt.Errorf("%s: %w; %s", o.Do, err, c.logTail())
	}
	select {
	case r := <-c.replies:
		if r.Error != "" {
			return r, fmt.Errorf("%s: %s", o.Do, r.Error)
		}
		return r, nil
	case <-c.Done():
		return reply{}, fmt.Errorf("%s: the process ended; %s", o.Do, c.logTail())
	case <-ctx.Done():
		return reply{}, fmt.Errorf("%s: %w", o.Do, context.Cause(ctx))
	}
}

// end closes the child's input so that it cleans up and exits, and kills it if that takes too long.
func (c *child) end() {
	const exitTimeout = 5 * time.Second
	_ = c.Stdin.Close()
	if c.WaitTimeout(exitTimeout) != nil {
		c.kill()
	}
}

// kill kills the child and waits until it has been reaped.
func (c *child) kill() {
	c.Kill()
	for {
		select {
		case <-c.replies: // an abandoned reply must not block readReplies
		case <-c.Done():
			return
		}
	}
}

// logTail returns the end of the child's standard error, for an error message.
func (c *child) logTail() string {
	const maxBytes = 600
	log := c.ReadLog()
	if len(log) == 0 {
		return "it left no message"
	}
	tail := bytes.ToValidUTF8(log[max(0, len(log)-maxBytes):], nil)
	return "its last words: " + strings.Join(strings.Fields(string(tail)), " ")
}
