package manifesttest

import (
	"fmt"

	"github.com/stretchr/testify/require"
)

// A Job of the application has its label, and a Job that takes locks also has the label of a peer.
const (
	appLabels  = "{app: app}"
	peerLabels = "{app: app, quorumlock: peer}"
)

// jobManifest takes a name and the pod's labels. Its program exits at once.
const jobManifest = `apiVersion: batch/v1
kind: Job
metadata: {name: %s}
spec:
  template:
    metadata: {labels: %s}
    spec:
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: job
          image: registry.example/pause:1
          command: [/catatonit, --version]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`

// completeJob runs a Job to its end. Kubernetes keeps its pod.
func (c *cluster) completeJob(name, labels string) {
	c.Helper()
	require.NoError(c, c.try(fmt.Sprintf(jobManifest, name, labels), "create", "--validate=false", "-f", "-"))
	c.kubectl("wait", "job/"+name, "--for=condition=Complete", "--timeout", patience.String())
}
