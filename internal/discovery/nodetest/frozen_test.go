package discovery_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The kernel of a frozen process accepts the connection, so it is the TLS handshake that times out.
func TestFrozenProcessIsNotBlamedOnItsCredentials(t *testing.T) {
	testenv.SkipSlow(t)
	const blame = `TLS|(?i:authentication failed)|Secrets`
	deployments := map[string]testcluster.Deployment{"Discover": testcluster.Discover(3), "Peers": testcluster.Peers(3)}
	for name, deployment := range deployments {
		for _, credentials := range []string{"secret", "secret or plaintext", "certificate"} {
			t.Run(name+"/"+credentials, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, deployment)
					switch credentials {
					case "secret":
						d.Configure = withSecrets(secretA)
					case "secret or plaintext":
						d.Configure = together(withSecrets(secretA), allowPlaintext)
					case "certificate":
						d.Configure = withNewAuthority(t)
						if name == "Peers" {
							d.Configure = testcluster.TLSByHost(t, testcluster.NewCA(t, "replicas"))
						}
					}
					log := new(testenv.Lines)
					observer, frozen := d.Nodes[0], d.Nodes[1:]
					observer.Options.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
					d.Up()
					for _, n := range frozen {
						n.Host.Freeze(true)
					}

					time.Sleep(20 * time.Second)
					observer.AwaitSummary(quorumlock.HealthNoMajority, "not respond")
					s := observer.Status()
					require.NotRegexp(t, blame, s.Health.Summary)
					require.NotRegexp(t, blame, diagnose(observer).NextStep())
					require.NotRegexp(t, blame, observer.Warnings())
					for _, err := range s.Unreachable {
						require.NotRegexp(t, blame, err.Error())
					}
					_, err := observer.Acquire(testenv.Within(t, 3*time.Second), "a")
					require.Error(t, err)
					require.NotRegexp(t, blame, err.Error())
					require.NotRegexp(t, `TLS handshake|authentication failed`, log.String())
				})
			})
		}
	}
}
