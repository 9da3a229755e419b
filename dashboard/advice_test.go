package dashboard

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each case names advice that would do harm there.
func TestNextStepFitsTheDeployment(t *testing.T) {
	health := func(level quorumlock.HealthLevel, reachable int) quorumlock.Status {
		return quorumlock.Status{Health: quorumlock.Health{Level: level, Voters: 5, Reachable: reachable}}
	}
	failed := func(err error) quorumlock.Status {
		return quorumlock.Status{Health: quorumlock.Health{Level: quorumlock.HealthFailed}, Err: fmt.Errorf("stopped: %w", err)}
	}
	critical, lost := health(quorumlock.HealthCritical, 3), health(quorumlock.HealthNoMajority, 2)
	for _, c := range []struct {
		deployment  raft.Deployment
		status      quorumlock.Status
		says, never string
	}{
		{raft.WithPeers, critical, "heals if you start it with an empty directory", "members replace"},
		{raft.WithMembers, critical, "members replace", "empty directory"},
		{raft.WithDiscover, critical, "takes over a lost vote", "directory"},
		{raft.WithPeers, health(quorumlock.HealthDegraded, 4), "Start the unreachable", "Do not restart"},
		{raft.WithPeers, lost, "Restore a backup only if", "empty"},
		{raft.WithMembers, lost, "Restore a backup only if", "members replace"},
		{raft.WithDiscover, lost, "Never take an address off that list", "backup"},
		{raft.WithDiscover, health(quorumlock.HealthNoMajority, 3), "Discover lists all", "backup"},
		{raft.AsClient, lost, "dashboard of a replica", "backup"},
		{raft.WithPeers, health(quorumlock.HealthNoMajority, 5), "check the network", "backup"},
		{raft.WithPeers, failed(quorumlock.ErrRemoved), "joins under a new id", "members add"},
		{raft.WithMembers, failed(quorumlock.ErrRemoved), "members add", "joins under"},
		{raft.WithMembers, failed(quorumlock.ErrWiped), "Never start this replica from an older copy", "restart"},
		{raft.WithPeers, failed(quorumlock.ErrFormat), "upgrade", "empty"},
		{raft.WithMembers, failed(quorumlock.ErrGroups), "Correct the options", "empty"},
		{raft.AsClient, failed(quorumlock.ErrTakenOver), "its own identity", "directory"},
		{raft.WithDiscover, failed(errors.New("anything")), "restart this process", "directory"},
	} {
		step := nextStep(c.deployment, c.status.Health.Level, c.status)
		require.Contains(t, step, c.says, "%+v", c)
		require.NotContains(t, step, c.never, "%+v", c)
	}
	for _, level := range []quorumlock.HealthLevel{quorumlock.HealthOK, quorumlock.HealthStarting} {
		require.Empty(t, nextStep(raft.WithPeers, level, health(level, 5)))
	}
	require.Contains(t, nextStep(raft.WithPeers, quorumlock.HealthNoMajority, health(quorumlock.HealthOK, 5)), "election may be under way",
		"one quorum check has timed out")
}

// awaitRedBanner waits until the first page has a red banner with this heading and next step.
func awaitRedBanner(t *testing.T, h http.Handler, heading, step string) {
	t.Helper()
	testenv.Eventually(t, heading+": "+step, func() bool {
		_, rest, _ := strings.Cut(get(h, "/").Body.String(), `<p class="health bad" id="health"`)
		banner, _, _ := strings.Cut(rest, "</p>")
		return strings.Contains(banner, "<strong>"+heading+"</strong>") && strings.Contains(banner, "<b>Next step:</b> "+step)
	})
}

func TestRedBannerGivesTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := New(c.Node(1), Options{})
		require.NotContains(t, well(t, h).Body.String(), "nextStep")
		require.NoError(t, c.Crash(2))
		awaitRedBanner(t, h, "Critical", "Do not restart or update a reachable voter now. Start the unreachable replicas again with their directories")
		require.NoError(t, c.Crash(3))
		awaitRedBanner(t, h, "No majority", "Start the unreachable replicas again, and keep their directories")
		require.NoError(t, c.Crash(1))
		awaitRedBanner(t, h, "Failed", "The program has closed its node")
	})
}

// A replica whose disk hangs has the level of a lost quorum, but starting other replicas would not help.
func TestRedBannerBlamesAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := New(c.Node(1), Options{})
		c.SlowDisk(1, time.Hour)
		defer c.SlowDisk(1, 0)
		_, _ = c.Node(2).Acquire(ctxOf(t), "causes a write") // it may fail if replica 1 leads
		awaitRedBanner(t, h, "No majority", "Repair this replica&#39;s disk")
	})
}
