package manifesttest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// The tutorial's service, which images.sh has built with the tutorial's Dockerfile, runs by its commands. It keeps its pods
// through an outage of its database, which fails the singleton in one pod after the other.
func TestTutorialInKubernetes(t *testing.T) {
	c := connect(t)
	db := c.startPostgres()
	dir := t.TempDir()
	manifest, err := os.ReadFile(exampleDir + "/deployment.yaml")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "deployment.yaml"), manifest, 0o600))
	c.shell(dir, fmt.Sprintf("IMAGE=registry.example/tutorial:1 DATABASE_URL=%s\ndocker() { :; }\n%s", db.url, c.commands("docs/FIRST-HOUR.md", "Deploy it")[0]))
	c.await("the singleton writes", func() bool { return db.count("SELECT count(*) FROM exports") > 0 })
	c.await("the cron job runs", func() bool { return c.logged("reporting") > 0 })
	c.await("the tenants of the spread run", func() bool { return c.logged("polling") >= 6 })

	db.count("ALTER TABLE exports ADD CONSTRAINT broken CHECK (false) NOT VALID")
	c.await("the singleton has failed more often than there are pods", func() bool { return c.logged("function failed") > 3 })
	pods, _ := c.pods()
	var forwarded []string // the service has no token, so its dashboard admits no other machine
	for _, p := range pods {
		forwarded = append(forwarded, c.forward(p))
	}
	c.await("a dashboard warns of it", func() bool {
		return slices.ContainsFunc(forwarded, func(url string) bool {
			var page api.Cluster
			return getJSON(url+clusterPath, "", &page) == nil && strings.Contains(fmt.Sprint(page.Warnings), "its function has failed")
		})
	})
	written := db.count("SELECT count(*) FROM exports")
	db.count("ALTER TABLE exports DROP CONSTRAINT broken")
	c.await("the singleton writes again", func() bool { return db.count("SELECT count(*) FROM exports") > written })

	pods, ready := c.pods()
	require.Equal(t, 3, ready)
	for _, url := range forwarded {
		var page api.Cluster
		require.NoError(t, getJSON(url+clusterPath, "", &page))
		require.Equal(t, "secret", page.PeerAuthentication)
	}
	for _, p := range pods {
		c.requireClosedToStrangers(p)
		require.Zero(t, p.Status.ContainerStatuses[0].RestartCount)
	}
	require.Equal(t, 1, db.count("SELECT count(*) FROM quorumlock_fencing WHERE token >= (SELECT max(token) FROM exports)"))
}

type database struct{ url string }

// startPostgres starts a PostgreSQL that the pods reach. It ends with the sandbox, whose /var/lib is in memory.
func (c *cluster) startPostgres() database {
	c.Helper()
	const data = "/var/lib/postgres"
	versions, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	require.NotEmpty(c, versions, "PostgreSQL is not installed")
	bin := versions[len(versions)-1]
	c.shell("/", fmt.Sprintf(`bin=%s data=%s
		install -d -o postgres "$data"
		runuser -u postgres -- "$bin/initdb" --no-sync --auth trust "$data"
		echo "host all all samenet trust" >>"$data/pg_hba.conf"`, bin, data))
	c.startDaemon("postgres", "env", "-C", data, "runuser", "-u", "postgres", "--", bin+"/postgres", "-D", data, "-k", data, "-h", nameServerHost)
	db := database{"postgres://postgres@" + net.JoinHostPort(nameServerHost, "5432") + "/postgres"}
	c.await("PostgreSQL answers", func() bool { return db.count("SELECT 1") == 1 })
	return db
}

// count runs a statement, and returns the number that it selects, or 0.
func (db database) count(statement string) int {
	out, _ := exec.Command("psql", "-qtAX", db.url, "-c", statement).Output()
	n, _ := strconv.Atoi(strings.TrimSpace(string(out)))
	return n
}
