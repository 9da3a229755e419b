package browsertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// This file tests the actions for keys and singletons. An engineer takes them on a phone, through the proxy.

const engineer = "ann"

// longBackoff outlasts a session. So a machine that delays a retry for so long has ended the backoff anyway.
const longBackoff = 20 * time.Second

func testRetryKey(t *testing.T, b *browser, d *deployment) {
	testRetry(t, b, d, brokenKey, markupError)
}

func testRetrySingleton(t *testing.T, b *browser, d *deployment) {
	testRetry(t, b, d, singletonName, singletonError)
}

func testRetry(t *testing.T, b *browser, d *deployment, name, problem string) {
	reason := "the cause of " + name + " is mended"
	d.inject(t, fault{Error: problem}, name)
	b.visit(named("election", name), shows("#retry"))
	b.fill("#retry", engineer, reason)
	b.checkLayout("retry-form")

	waiting := awaitElection(t, d.pods[0], name, func(e api.Election) bool { return time.Until(e.NextRetry) > longBackoff })
	d.mend(t, name)
	b.submit("#retry")
	b.until(shows("main [role=status]", "Requested"))
	retried := d.awaitCall(t, name, func(c call) bool { return !c.Fails && c.At.After(waiting.FailingSince) })
	require.True(t, retried.At.Before(waiting.NextRetry), "the call came at %v, and the backoff would have ended at %v", retried.At, waiting.NextRetry)

	b.timeUntil("the page showed the recovery", shows("#state", api.StateRunning))
	b.visit("failing", "!"+shows("main tbody th", name))
	d.awaitLog(t, name, engineer, reason)
	require.Empty(t, b.complaints())
}

func testMove(t *testing.T, b *browser, d *deployment) {
	const reason = "its pod is short of memory"
	before := awaitElection(t, d.pods[0], movedKey, isRunning)
	first := d.awaitCall(t, movedKey, func(c call) bool { return c.Token.String() == before.Token })
	b.visit(named("election", movedKey), shows("main", before.Owner), shows("#move"))
	b.fill("#move", engineer, reason)
	b.checkLayout("move-form")
	b.submit("#move")
	b.until(shows("main [role=status]", "Requested"))

	next := d.awaitCall(t, movedKey, func(c call) bool { return c.Token > first.Token })
	require.NotEqual(t, first.Pod, next.Pod)
	require.True(t, next.At.After(d.awaitEnd(t, first)), "the old term ends first")
	b.timeUntil("the page showed the next pod", shows("#state", api.StateRunning)+" && "+shows("main", next.Pod))
	d.awaitLog(t, movedKey, engineer, reason)
	require.Empty(t, b.complaints())
}

// The refusal stays on the page while it would renew itself, and nothing happens to the key.
func testRefusal(t *testing.T, b *browser, d *deployment) {
	before := awaitElection(t, d.pods[0], runningKey, isRunning)
	b.visit(named("election", runningKey), shows("#move"))
	b.fill("#move", refusedUser, "to see what happens")
	b.submit("#move")
	b.until(shows("main [role=alert]", refusal))
	b.checkLayout("refusal")
	eval[bool](b, watchAge)
	b.until(`watched.ticks > 5`)
	require.Contains(t, b.text("main [role=alert]"), refusal)
	require.Equal(t, before.Token, awaitElection(t, d.pods[0], runningKey, isRunning).Token)
}
