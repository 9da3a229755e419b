package browsertest

import (
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
)

// This file divides the tests on real pods between two deployments, which take about equally long.

// An engineer on call finds the keys and singletons that fail, and acts on them.
func TestPodElections(t *testing.T) {
	runOnPods(t, workload{Keys: 60}, []podTest{
		// These come first, so that the backoffs have grown by the time of the retries.
		{"FailingKey", testFailingKey},
		{"FailingSingleton", testFailingSingleton},
		{"FirstPage", testFirstPage},
		{"RunningKey", testRunningKey},
		{"Refusal", testRefusal},
		{"Move", testMove},
		// Many failing keys make the loads uneven, and the spread may then move any key. The tests above need theirs to stay.
		{"ManyFailingKeys", testManyFailingKeys},
		{"RetryKey", testRetryKey},
		{"RetrySingleton", testRetrySingleton},
		// These come last, since they harm a pod.
		{"StalledPod", testStalledPod},
		{"DeadPodBehindProxy", testDeadPodBehindProxy},
	})
}

// The engineer does the same for jobs, and then watches the cluster lose its quorum.
func TestPodJobsAndOutages(t *testing.T) {
	runOnPods(t, workload{Keys: 12}, []podTest{
		{"FailingJob", testFailingJob},
		{"RunMissed", testRunMissed},
		{"SkippedRuns", testSkippedRuns},
		{"RunNow", testRunNow},
		{"Forget", testForget},
		// These come last, since they harm the pods.
		{"LongFreeze", testLongFreeze},
		{"SlowAnswerBeforeOutage", testSlowAnswerBeforeOutage},
	})
}

type podTest struct {
	name string
	run  func(*testing.T, *browser, *deployment)
}

// runOnPods runs the tests in order on one deployment, each in a tab of its own. They mostly wait, so it makes t parallel.
func runOnPods(t *testing.T, w workload, tests []podTest) {
	path := browserPath(t)
	if !crew.CanPause {
		t.Skip("this system cannot freeze a process")
	}
	t.Parallel()
	d := deploy(t, w)
	b := startBrowser(t, path, d.proxy.url)
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) { test.run(t, b.newTab(t), d) })
	}
}
