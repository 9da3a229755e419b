package manifesttest

import (
	"bufio"
	"errors"
	"io"
	"os/exec"
	"regexp"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// To a pod, the test is another machine. So it reads a dashboard with the example's token, or through a forwarded port.
const (
	operatorToken = "the-operators-token"
	clusterPath   = "/quorumlock/cluster.json"
)

func readDashboard(p core.Pod) (page api.Cluster, err error) {
	if p.Status.PodIP == "" {
		return page, errors.New("the pod has no address yet")
	}
	err = getJSON(podURL(p, clusterPath), operatorToken, &page)
	return page, err
}

// members returns the replicas as the pod's dashboard shows them, or none if it does not answer.
func members(p core.Pod) []api.Member {
	page, _ := readDashboard(p)
	return page.Members
}

// forward runs kubectl port-forward until the test ends, and returns the URL that leads to the pod's HTTP port.
func (c *cluster) forward(p core.Pod) string {
	c.Helper()
	kubectl := exec.CommandContext(c.Context(), "kubectl", "--namespace", c.namespace, "port-forward", "--address=127.0.0.1", p.Name, ":8080")
	output, err := kubectl.StdoutPipe()
	require.NoError(c, err)
	kubectl.Stderr = kubectl.Stdout
	require.NoError(c, kubectl.Start())
	c.Cleanup(func() { _ = kubectl.Wait() })
	lines := bufio.NewReader(output)
	first, err := lines.ReadString('\n')
	require.NoError(c, err, first)
	go func() { _, _ = lines.WriteTo(io.Discard) }() // it prints a line for each connection
	address := regexp.MustCompile(`^Forwarding from (\S+)`).FindStringSubmatch(first)
	require.NotNil(c, address, first)
	return "http://" + address[1]
}

// requireClosedToStrangers checks that a reader without a token needs a forwarded port.
func (c *cluster) requireClosedToStrangers(p core.Pod) {
	c.Helper()
	var page api.Cluster
	require.ErrorContains(c, getJSON(podURL(p, clusterPath), "", &page), "403 Forbidden")
	require.NoError(c, getJSON(c.forward(p)+clusterPath, "", &page))
	require.NotEmpty(c, page.Members)
}
