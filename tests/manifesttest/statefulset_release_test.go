//go:build unix

package manifesttest

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The StatefulSet is updated from the last release and back, and loses no lock. The workers of that release send no token,
// so they are updated first and taken back last.
func TestStatefulSetOverLastRelease(t *testing.T) {
	s := statefulSet{connect(t)}
	s.createSecrets()
	apply := func(manifest string) { require.NoError(t, s.try(manifest, "apply", "--validate=strict", "-f", "-")) }
	settle := func() {
		s.kubectl("rollout", "status", "deployment/worker", "--timeout", patience.String())
		s.settle()
		s.await("there are just two workers, and both can lock", func() bool {
			workers, ready := s.podsOf("worker")
			for _, p := range workers {
				if status(p, "worker", "/ready") != http.StatusOK {
					return false
				}
			}
			return len(workers) == 2 && ready == 2
		})
	}
	apply(strings.ReplaceAll(s.releasedFile(lastRelease, "quorumlock.yaml"), appImage, releasedImage))
	settle()

	manifest, err := os.ReadFile(exampleDir + "/quorumlock.yaml")
	require.NoError(t, err)
	documents := strings.Split(string(manifest), "\n---\n")
	for _, update := range []string{documents[len(documents)-1], string(manifest)} {
		apply(update)
		settle()
	}
	for _, workload := range []string{"statefulset/app", "deployment/worker"} {
		s.kubectl("rollout", "undo", workload)
		settle()
	}

	h, err := readHistory(os.DirFS(s.podLogs()), nil)
	require.NoError(t, err)
	require.NoError(t, h.audit())
	require.Greater(t, len(h.terms), 1, "the singleton must have run, and moved")
	s.requireNoLoss()
}
