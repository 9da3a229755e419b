package discovery_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestGracePeriodSuggestsDevOnlyToASingleInstance(t *testing.T) {
	for _, instances := range []int{1, 2} {
		t.Run(fmt.Sprint(instances), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const wait = "a new cluster grants no locks for its first"
				in := testcluster.New(t, testcluster.Discover(0)).Add(instances)[0]
				summary := in.AwaitSummary(quorumlock.HealthStarting, wait)
				readyErr := in.Ready(testenv.Within(t, time.Second))
				_, acquireErr := in.Acquire(testenv.Within(t, 3*time.Second), "job")
				for _, text := range []string{summary, fmt.Sprint(readyErr), fmt.Sprint(acquireErr)} {
					require.Contains(t, text, wait)
					require.Equal(t, instances == 1, strings.Contains(text, "Dev()"), text)
				}
			})
		})
	}
}
