//go:build linux

package proctest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A trapWriter is a child's log. If the file Trap has a signal and a pattern, the first process that logs a matching line
// renames it and sends itself the signal. Nothing waits for the log, so on a busy machine the replica may be a step further.
type trapWriter role

func trapLogger(r role) *slog.Logger {
	return slog.New(slog.NewMultiHandler(testenv.Logger(nil).Handler(), slog.NewTextHandler(trapWriter(r), &slog.HandlerOptions{Level: slog.LevelDebug}))).With("place", r.ID)
}

func (w trapWriter) Write(line []byte) (int, error) {
	text, _ := os.ReadFile(w.Trap) // mostly there is none
	var signal syscall.Signal
	var pattern string
	if _, err := fmt.Sscanf(string(text), "%d %q", &signal, &pattern); err != nil {
		return len(line), nil
	}
	if regexp.MustCompile(pattern).Match(line) && os.Rename(w.Trap, fmt.Sprint(w.Trap, w.ID)) == nil {
		return len(line), syscall.Kill(os.Getpid(), signal)
	}
	return len(line), nil
}

func (c *child) groups(ctx context.Context, a *answer) error {
	if probe.Host(c.n) == nil {
		return errors.New("the replica has no ID yet")
	}
	for group := range c.n.Status().Groups {
		m, err := probe.Engine(c.n, group).Membership(context.WithoutCancel(ctx)) // without a deadline, it soon gives up on a lost answer
		if err != nil {
			return err
		}
		a.Groups = append(a.Groups, m)
	}
	return nil
}

// listed are five processes with Options.Peers and two groups. Their ids change, so they are known by their places.
type listed struct {
	*processes
	trap  string
	token fencing.Token // the last one of requireGrant
}

var allPlaces = []uint64{1, 2, 3, 4, 5}

// newListed makes the test parallel, and starts nothing yet.
func newListed(t *testing.T) *listed {
	t.Helper()
	if testenv.Short(t) {
		t.Skip("kills processes, and waits until they are taken for lost")
	}
	t.Parallel()
	c := &listed{
		processes: &processes{t: t, roles: make(map[uint64]role), running: make(map[uint64]*replicaProcess)},
		trap:      filepath.Join(t.TempDir(), "trap"),
	}
	peers := slices.Sorted(slices.Values(testenv.FreeAddresses(t, len(allPlaces))))
	dirs := t.TempDir()
	for i, place := range allPlaces {
		c.roles[place] = role{
			ID: place, Address: peers[i], Dir: filepath.Join(dirs, fmt.Sprint(place)), Peers: peers, Groups: 2,
			TTL: longTTL, Election: 300 * time.Millisecond, Trap: c.trap,
		}
	}
	t.Cleanup(func() { c.kill(c.ids()...) })
	return c
}

func startListed(t *testing.T) *listed {
	t.Helper()
	c := newListed(t)
	c.start(allPlaces...)
	require.Equal(t, allPlaces, c.awaitHealed())
	return c
}

func (c *listed) change(place uint64, f func(*role)) {
	r := c.roles[place]
	f(&r)
	c.roles[place] = r
}

func (c *listed) setDir(place uint64, dir string) { c.change(place, func(r *role) { r.Dir = dir }) }

// wipe kills processes if they run, and gives them empty directories. Their old ones stay where they are.
func (c *listed) wipe(places ...uint64) {
	for _, place := range places {
		if c.running[place] != nil {
			c.kill(place)
		}
		c.setDir(place, c.roles[place].Dir+"+")
	}
}

// startTrapped starts processes, and returns the place of the first one that logs a matching line, once the signal has taken effect.
func (c *listed) startTrapped(signal syscall.Signal, pattern string, places ...uint64) (trapped uint64) {
	c.t.Helper()
	require.NoError(c.t, os.WriteFile(c.trap, fmt.Appendf(nil, "%d %q", signal, pattern), 0o600))
	c.start(places...)
	testenv.Eventually(c.t, "a process logs "+pattern, func() bool {
		return slices.ContainsFunc(allPlaces, func(place uint64) bool {
			trapped = place
			return os.Remove(fmt.Sprint(c.trap, place)) == nil
		})
	})
	if signal == syscall.SIGSTOP {
		c.awaitStopped(trapped)
	} else {
		c.kill(trapped)
	}
	return trapped
}

// awaitStopped keeps a later SIGCONT from overtaking the SIGSTOP.
func (c *listed) awaitStopped(place uint64) {
	testenv.Eventually(c.t, "the process stops", func() bool {
		var status syscall.WaitStatus
		pid, _ := syscall.Wait4(c.running[place].Pid(), &status, syscall.WUNTRACED|syscall.WNOHANG, nil)
		return pid > 0 && status.Stopped()
	})
}

// groups reads the membership of both groups through a replica. Neither may ever have fewer than four voters, or more than five.
func (c *listed) groups(place uint64) []raft.Membership {
	c.t.Helper()
	var a answer
	testenv.Eventually(c.t, "the membership is read", func() bool {
		a = c.await(c.give(place, "groups", ""))
		return a.Err == ""
	})
	require.Len(c.t, a.Groups, 2)
	for group, m := range a.Groups {
		require.Contains(c.t, []int{4, 5}, len(m.Voters()), "group %d has the voters %v", group, m.Voters())
	}
	return a.Groups
}

// awaitReady waits for one process, and has another watch the voters meanwhile.
func (c *listed) awaitReady(place, witness uint64) {
	c.t.Helper()
	ready := c.give(place, "ready", "")
	testenv.Eventually(c.t, fmt.Sprint("an answer of place ", place), func() bool {
		c.groups(witness)
		return len(ready) > 0
	})
	c.get(ready)
}

// awaitHealed waits until all five are ready, and are the only members and voters of both groups. It returns their ids.
func (c *listed) awaitHealed() (ids []uint64) {
	c.t.Helper()
	c.ready(allPlaces...)
	for _, place := range allPlaces {
		ids = append(ids, c.ask(place, "status", "").Replica)
	}
	sorted := slices.Sorted(slices.Values(ids))
	for _, place := range allPlaces {
		testenv.Eventually(c.t, fmt.Sprintf("the groups have the voters %v alone", sorted), func() bool {
			return !slices.ContainsFunc(c.groups(place), func(m raft.Membership) bool {
				return !slices.Equal(m.IDs(), sorted) || !slices.Equal(m.Voters(), sorted)
			})
		})
	}
	return ids
}

func (c *listed) awaitHealth(place uint64, level quorumlock.HealthLevel, text string) (a answer) {
	c.t.Helper()
	testenv.Eventually(c.t, fmt.Sprintf("place %d is %q and says %q", place, level, text), func() bool {
		a = c.ask(place, "status", "")
		return a.Health.Level == level && strings.Contains(a.Health.Summary, text)
	})
	return a
}

// requireGrant takes and releases a lock, whose token must have grown.
func (c *listed) requireGrant(place uint64) {
	c.t.Helper()
	token := c.ask(place, "acquire", "counter").Token
	require.Greater(c.t, token, c.token)
	c.token = token
	c.ask(place, "release", "counter")
}
