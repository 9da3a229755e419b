package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

func TestFindReplica(t *testing.T) {
	instances := []api.Member{
		{Replica: 1, Address: "a:1", InstanceName: "web"},
		{Replica: 2, Address: "b:1", InstanceName: "shared@b:1"},
		{Replica: 3, Address: "b:2", InstanceName: "shared@b:2"},
		{Replica: 4, Address: "c:1", InstanceName: "123456789012"},
		{Address: "d:1", InstanceName: "spare"},
	}
	c := api.Cluster{Members: instances[:4], Instances: instances}
	for name, want := range map[string]string{"web": "1", "b:1": "2", "shared@b:2": "3", "123456789012": "4", "99999999999": "99999999999"} {
		id, err := findReplica(c, name)
		require.NoError(t, err)
		require.Equal(t, want, id, name)
	}
	for name, says := range map[string]string{
		"shared": "ambiguous: it names replica 2 at b:1 and replica 3 at b:2",
		"spare":  "hosts no replica",
		"we":     "no member has",
		"":       "no member has",
	} {
		_, err := findReplica(c, name)
		require.ErrorContains(t, err, says, name)
	}
}

func TestScriptsWorkWithLongPodNames(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		prefix := strings.Repeat("x", maxColumnWidth)
		cluster := testcluster.New(t, testcluster.Discover(3))
		cluster.Configure = func(o *quorumlock.Options) { o.Host = prefix + o.Owner }
		_, followers := cluster.Up().Roles()
		n := followers[0]
		hold, url := n.Hold("invoice"), serve(t, n.Node).URL
		time.Sleep(5 * time.Second) // simulated, until the instances know each other's names
		fieldsOfLine := func(line int, args ...string) []string {
			code, out, errs := tried(t, append([]string{args[0], "-url", url}, args[1:]...)...)
			require.Zero(t, code, errs)
			return strings.Fields(strings.Split(out, "\n")[line])
		}
		for command, fields := range map[string]int{"status": 4, "members": 11, "sessions": 8, "clients": 8} {
			require.Len(t, fieldsOfLine(1, command), fields, command)
		}
		require.Equal(t, hold.Token().String(), fieldsOfLine(2, "lock", "invoice")[6])

		name := fieldsOfLine(1, "status")[1]
		require.Equal(t, prefix+n.Name, name)
		fieldsOfLine(0, "members", "lead", name)
		time.Sleep(time.Second / 2)
		require.Equal(t, name, fieldsOfLine(1, "status")[3])

		code, _, errs := tried(t, "members", "-url", url, "remove", name)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, fmt.Sprintf("Replica %d on %s is alive", n.Status().ReplicaID, name), "a name must not bypass the question")
	})
}
