// Package door gives the packages above the root, such as election, dashboard and remote, the inside of its public types.
// No other package converts those types. It is not part of the public API.
package door

import (
	"context"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/assembly"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/jobs"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/work"
)

// The root is initialized before any package that imports it, so a mistake here fails every test at its start.
var options = node.RootOptions.(node.OptionsAccess[quorumlock.Options])

func whole(n *quorumlock.Node) *assembly.Node { return (*assembly.Node)(n) }

// Core returns the part of a node that knows locks and the cluster.
func Core(n *quorumlock.Node) *node.Node { return whole(n).Core() }

// Jobs returns the part of a node that claims and counts the runs of scheduled jobs.
func Jobs(n *quorumlock.Node) *jobs.Registry { return whole(n).Jobs() }

// Elections returns the statistics and warnings of a node's elections and spreads.
func Elections(n *quorumlock.Node) *elections.Reports { return whole(n).Elections() }

// Routes returns the table that connects a node's terms with its routers.
func Routes(n *quorumlock.Node) *routing.Table { return whole(n).Routes() }

// Publisher returns the part of a node that tells all processes the state of its singletons, keys and jobs.
func Publisher(n *quorumlock.Node) *work.Publisher { return whole(n).Publisher() }

// Diagnose is like the node's Status, and also returns the cause of the health.
func Diagnose(n *quorumlock.Node) (quorumlock.Status, health.Report) { return whole(n).Diagnose() }

// Session returns the implementation of a session.
func Session(s *quorumlock.Session) *session.Session { return (*session.Session)(s) }

// Hold returns the implementation of a hold.
func Hold(h *quorumlock.Hold) *session.Hold { return (*session.Hold)(h) }

// Overrides returns the hidden settings of some options.
func Overrides(o *quorumlock.Options) *node.Overrides { return options.Overrides(o) }

// Connect opens a client, which is a node without a replica, and returns it once a replica has responded. It ignores the
// options for a replica or for the cluster.
func Connect(ctx context.Context, o quorumlock.Options, r link.Route) (*quorumlock.Node, error) {
	n, err := assembly.New(node.OpenClient(ctx, options.ClientConfig(o), r))
	return (*quorumlock.Node)(n), err
}

// CheckQuotas validates quotas as quorumlock.Open does.
func CheckQuotas(quotas []quorumlock.Quota) error {
	return check.Collect(func(errorf func(string, ...any)) { quota.Check(errorf, quotas) })
}
