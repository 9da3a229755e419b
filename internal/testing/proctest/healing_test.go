//go:build linux

package proctest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Log lines that mark steps. Those with a %d are of the process at that place.
const (
	lineFounds   = `bootstrapping a new cluster`
	lineAdmits   = `admitted a replica with an empty data directory`
	lineGivenID  = `joining under a new id.* place=%d `
	lineCaughtUp = `members changed.* place=%d .*step=added`
	lineRemoved  = `members changed.* place=%d .*step=removed` // in the first group, as the next
	lineVotes    = `members changed.* place=%d .*step="has vote"`
)

// crashAt starts a newcomer, which is killed at a log line.
func (c *listed) crashAt(line string, place uint64) {
	c.t.Helper()
	c.startTrapped(syscall.SIGKILL, fmt.Sprintf(line, place), place)
}

// crashOnceHeard starts a newcomer that no member can call back, and kills it once it has recorded that a cluster exists.
func (c *listed) crashOnceHeard(place uint64) {
	c.t.Helper()
	c.change(place, func(r *role) { r.Listen = testenv.FreeAddresses(c.t, 1)[0] })
	c.start(place)
	testenv.Eventually(c.t, "it has heard of the cluster", func() bool {
		text, _ := os.ReadFile(filepath.Join(c.roles[place].Dir, "discovery.json")) // not there at first
		return bytes.Contains(text, []byte(`"heard"`))
	})
	c.kill(place)
	c.change(place, func(r *role) { r.Listen = "" })
}

// A newcomer is killed at each step of healing, and comes back with its directory or with another empty one.
func TestProcessesNewcomerKilled(t *testing.T) {
	steps := []struct {
		line    string
		reached func(first raft.Membership, lost, id uint64) bool
	}{
		{"", func(m raft.Membership, lost, id uint64) bool { return m.IsVoter(lost) && m.Member(id) == nil }},
		{lineGivenID, func(m raft.Membership, _, id uint64) bool { return m.Member(id) != nil }},
		{lineCaughtUp, func(m raft.Membership, _, id uint64) bool { return m.Member(id) != nil }},
		{lineRemoved, func(m raft.Membership, lost, _ uint64) bool { return m.Removed[lost] }},
		{lineVotes, func(m raft.Membership, _, id uint64) bool { return m.IsVoter(id) }},
	}
	for name, wipedAgain := range map[string]bool{"restarted": false, "wiped again": true} {
		t.Run(name, func(t *testing.T) {
			c, want := startListed(t), slices.Clone(allPlaces)
			for i, step := range steps { // each at a place of its own, since an address gets few ids at once
				place, witness, next := allPlaces[i], allPlaces[(i+1)%len(allPlaces)], slices.Max(want)+1
				c.ask(witness, "acquire", "held")
				c.wipe(place)
				if step.line == "" {
					c.crashOnceHeard(place)
				} else {
					c.crashAt(step.line, place)
				}
				groups := c.groups(witness)
				t.Logf("step %d: killed with the voters %v and %v", i, groups[0].Voters(), groups[1].Voters())
				require.True(t, step.reached(groups[0], place, next), "step %d", i)
				c.requireGrant(witness)

				if wipedAgain {
					c.wipe(place)
					if step.line != "" {
						next++
					}
				}
				c.start(place)
				c.awaitReady(place, witness)
				want[i] = next
				require.Equal(t, want, c.awaitHealed(), "step %d: each directory uses one id", i)
				c.requireGrant(place)
				c.ask(witness, "validate", "held")
				c.ask(witness, "release", "held")
			}
		})
	}
}

// The member that admits, as a rule the leader, fails as it answers. The three that are left finish the healing.
func TestProcessesAdmitterFails(t *testing.T) {
	for name, signal := range map[string]syscall.Signal{"killed": syscall.SIGKILL, "stopped": syscall.SIGSTOP} {
		t.Run(name, func(t *testing.T) {
			c := startListed(t)
			c.requireGrant(1)
			c.wipe(1)
			admitter := c.startTrapped(signal, lineAdmits, 1)
			c.awaitReady(1, c.other(1, admitter))
			c.requireGrant(1)
			if signal == syscall.SIGSTOP {
				require.NoError(t, c.running[admitter].Resume())
			} else {
				c.start(admitter)
			}
			require.Equal(t, []uint64{6, 2, 3, 4, 5}, c.awaitHealed())
			c.requireGrant(admitter)
		})
	}
}

// The first process that founds the cluster is killed as it takes its id.
func TestProcessesFounderKilled(t *testing.T) {
	for name, test := range map[string]func(c *listed, founder uint64){
		"restarted": func(c *listed, founder uint64) {
			c.start(founder)
			require.Equal(c.t, allPlaces, c.awaitHealed())
		},
		"with all others": func(c *listed, _ uint64) {
			c.kill(c.ids()...)
			c.start(allPlaces...)
			require.Equal(c.t, allPlaces, c.awaitHealed())
		},
		"wiped": func(c *listed, founder uint64) {
			c.wipe(founder)
			c.start(founder)
			// It gets its place as its id only if nobody else had founded the cluster yet.
			require.Contains(c.t, []uint64{founder, 6}, c.awaitHealed()[founder-1])
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newListed(t)
			test(c, c.startTrapped(syscall.SIGKILL, lineFounds, allPlaces...))
			for _, place := range allPlaces {
				c.requireGrant(place)
			}
		})
	}
}

func TestProcessesDisksLost(t *testing.T) {
	c := startListed(t)
	c.ask(5, "acquire", "held")
	for _, lost := range [][]uint64{{1}, {2, 3}} {
		c.requireGrant(lost[0])
		c.wipe(lost...)
		c.start(lost...)
		for _, place := range lost {
			c.awaitReady(place, 5)
		}
		ids := c.awaitHealed()
		for _, place := range lost {
			require.Greater(t, ids[place-1], uint64(5))
			c.requireGrant(place)
		}
		c.ask(5, "validate", "held")
	}

	c.kill(allPlaces...)
	c.wipe(allPlaces...)
	c.start(allPlaces...)
	require.Equal(t, allPlaces, c.awaitHealed(), "five empty disks are a new cluster")
	c.requireGrant(1)
}

// Three empty directories are a majority of the list, and still change nothing.
func TestProcessesThreeDisksLost(t *testing.T) {
	c, lost := startListed(t), []uint64{1, 2, 3}
	c.requireGrant(1)
	disk := c.roles[1].Dir
	c.kill(lost...)
	c.wipe(lost...)
	for range 2 {
		c.start(lost...)
		for _, place := range allPlaces {
			a := c.awaitHealth(place, quorumlock.HealthNoMajority, "quorumlock backup -dir ")
			if slices.Contains(lost, place) {
				require.Zero(t, a.Replica)
			} else {
				require.Equal(t, allPlaces, a.Voters)
			}
		}
		c.kill(lost...)
	}

	c.setDir(1, disk) // one is found again, and restores the majority
	c.start(lost...)
	c.awaitReady(2, 5)
	c.awaitReady(3, 5)
	require.Subset(t, c.awaitHealed(), []uint64{1, 4, 5})
	c.requireGrant(2)
}

func TestProcessesSwapAddresses(t *testing.T) {
	c := startListed(t)
	c.ask(5, "acquire", "held")
	c.requireGrant(1)
	c.kill(1, 2)
	first, second := c.roles[1].Dir, c.roles[2].Dir
	c.setDir(1, second)
	c.setDir(2, first)
	c.start(1, 2)
	require.Equal(t, []uint64{2, 1, 3, 4, 5}, c.awaitHealed())
	c.requireGrant(1)

	c.wipe(2) // the newcomer replaces who has its address now, not who had it at first
	c.start(2)
	c.awaitReady(2, 5)
	require.Equal(t, []uint64{2, 6, 3, 4, 5}, c.awaitHealed())
	c.ask(5, "validate", "held")
}

func TestProcessesOldDiskComesBack(t *testing.T) {
	c := startListed(t)
	old := c.roles[1].Dir
	c.wipe(1)
	present := c.roles[1].Dir
	c.start(1)
	ids := c.awaitHealed()
	c.kill(1)
	c.setDir(1, old)
	c.start(1)
	require.Contains(t, c.await(c.give(1, "ready", "")).Err, quorumlock.ErrRemoved.Error())
	c.kill(1)
	info, err := datadir.Inspect(old)
	require.NoError(t, err)
	require.Equal(t, uint64(1), info.Replica)

	c.setDir(1, present)
	c.start(1)
	require.Equal(t, ids, c.awaitHealed())
}

// Stopped processes are to the others as a partition is: their connections stay open, and nothing answers.
func TestProcessesStoppedDuringHealing(t *testing.T) {
	for name, admitted := range map[string]bool{"two members before the admission": false, "two members after it": true} {
		t.Run(name, func(t *testing.T) {
			c := startListed(t)
			c.ask(5, "acquire", "held")
			c.wipe(1)
			if admitted {
				c.crashAt(lineCaughtUp, 1)
			}
			for _, place := range []uint64{2, 3} {
				require.NoError(t, c.running[place].Pause())
				c.awaitStopped(place)
			}
			require.Subset(t, c.awaitHealth(5, quorumlock.HealthNoMajority, "").Voters, allPlaces[1:])
			c.start(1)
			if admitted {
				testenv.Eventually(t, "it runs under its id", func() bool { return c.ask(1, "status", "").Replica == 6 })
			} else {
				require.Zero(t, c.awaitHealth(1, quorumlock.HealthNoMajority, "waits for a majority").Replica)
			}
			require.NoError(t, c.running[2].Resume())
			c.awaitReady(1, 5)
			require.NoError(t, c.running[3].Resume())
			require.Equal(t, []uint64{6, 2, 3, 4, 5}, c.awaitHealed(), "a silent voter at another address stays")
			c.ask(5, "validate", "held")
		})
	}
	// The second newcomer may take the vote that the first has freed. The first wakes with a stale view, and must not go on by it.
	t.Run("one of two newcomers", func(t *testing.T) {
		c := startListed(t)
		c.wipe(1, 2)
		c.startTrapped(syscall.SIGSTOP, fmt.Sprintf(lineRemoved, 1), 1)
		c.requireGrant(5)
		c.start(2)
		c.awaitReady(2, 5)
		require.NoError(t, c.running[1].Resume())
		c.awaitReady(1, 5)
		require.Equal(t, []uint64{6, 7, 3, 4, 5}, c.awaitHealed())
		c.requireGrant(1)
	})
}
