package lint

// mayImport lists the packages of this module that each package may import. The root is ".", and a trailing "/..."
// stands for all packages below a directory. Imports point from the bottom of this table to its top.
var mayImport = map[string][]string{
	// The state machine and its formats. Programs that only check tokens link no Raft.
	"sessions":                {},
	"fencing":                 {},
	"fencing/...":             {"fencing", "fencing/..."},
	"queue":                   {"sessions", "fencing"},
	"locktype":                {"queue", "sessions", "fencing", "internal/state/wire", "internal/pkg/errs", "internal/pkg/limits", "internal/pkg/shard"},
	"internal/state/wire":     {"queue", "sessions", "fencing"},
	"internal/state/cronmark": {"locktype"},
	"internal/state/nameset":  {},
	"internal/state/lockfsm":  {"queue", "sessions", "fencing", "internal/state/nameset", "internal/state/wire"},
	"internal/state/machine":  {"queue", "sessions", "fencing", "locktype", "internal/state/wire", "internal/state/lockfsm", "internal/engine/raft", "internal/link", "internal/pkg/..."},

	// Small packages that several layers use.
	"internal/pkg/...":       {},
	"internal/pkg/check":     {"locktype", "internal/state/wire", "internal/pkg/limits", "internal/pkg/shard"},
	"internal/pkg/errs":      {"sessions", "internal/engine/raft"},
	"internal/pkg/histogram": {"locktype"},
	"internal/pkg/hostport":  {"internal/typed"},
	"internal/pkg/limits":    {"internal/state/wire"},
	"internal/pkg/pipeline":  {"internal/pkg/limits"},
	"internal/pkg/proc":      {"internal/pkg/limits", "internal/pkg/logqueue"},
	"internal/pkg/secrets":   {"internal/typed"},
	"internal/pkg/shard":     {"internal/state/lockfsm"},

	// Packages that other modules import.
	"internal/boottime": {},
	"internal/holdctx":  {"internal/pkg/errs"},
	"internal/link":     {"fencing"},
	"internal/origin":   {},
	"internal/private":  {},
	"internal/typed":    {},

	// The replicated log, which knows nothing of locks.
	"internal/engine/raft":      {},
	"internal/engine/writelock": {},
	"internal/engine/osdisk":    {},
	"internal/engine/raftlog":   {"internal/engine/osdisk", "internal/engine/writelock"},
	"internal/engine/memlog":    {"internal/engine/raft"},
	"internal/engine/peer":      {"internal/engine/raft", "internal/engine/writelock", "internal/pkg/backoff", "internal/pkg/errs", "internal/pkg/hostport", "internal/pkg/proc", "internal/pkg/rawconn", "internal/typed", "internal/pkg/printable"},
	"internal/engine/datadir":   {"internal/engine/peer", "internal/engine/raft", "internal/engine/raftlog", "internal/engine/writelock", "internal/pkg/errs", "internal/pkg/hostport", "internal/private"},
	"internal/engine/join":      {"internal/engine/datadir", "internal/engine/peer", "internal/engine/raft", "internal/pkg/hostport", "internal/pkg/printable"},
	"internal/engine/filter":    {"internal/engine/raft"},
	"internal/engine/replica":   {"internal/pkg/proc", "internal/engine/...", "internal/pkg/backoff", "internal/pkg/errs", "internal/pkg/hostport", "internal/pkg/logqueue", "internal/pkg/pipeline", "internal/pkg/printable"},

	// The roles of a node.
	"internal/protocol":           role("internal/link"),
	"internal/protocol/mux":       {"internal/protocol", "internal/link"},
	"internal/session/admission":  {"internal/pkg/errs", "internal/pkg/proc"},
	"internal/session/quota":      role(),
	"internal/session":            role("internal/session/...", "internal/protocol", "internal/holdctx"),
	"internal/cluster/health":     role("internal/engine/peer", "internal/engine/raft"),
	"internal/cluster/local":      role("internal/state/nameset", "internal/session", "internal/protocol", "internal/engine/raft"),
	"internal/cluster/members":    role("internal/cluster/local", "internal/cluster/health", "internal/protocol", "internal/engine/..."),
	"internal/cluster/backup":     role("internal/cluster/local", "internal/session", "internal/engine/..."),
	"internal/client":             role("internal/session", "internal/session/quota", "internal/protocol", "internal/protocol/mux", "internal/cluster/health", "internal/engine/raft", "internal/link"),
	"internal/server/tenant":      role("internal/session/quota", "internal/protocol", "internal/cluster/local", "internal/link"),
	"internal/lockservice":        role("internal/server/tenant", "internal/session", "internal/protocol", "internal/cluster/local", "internal/link"),
	"internal/server":             role("internal/server/tenant", "internal/session/quota", "internal/protocol", "internal/protocol/mux", "internal/cluster/local", "internal/engine/memlog", "internal/link"),
	"internal/fast":               role("internal/lockservice", "internal/server/tenant", "internal/client", "internal/server", "internal/session", "internal/protocol", "internal/protocol/mux", "internal/cluster/local", "internal/cluster/members", "internal/engine/memlog", "internal/engine/raft", "internal/link"),
	"internal/discovery/timing":   {"internal/pkg/proc"},
	"internal/discovery/report":   {"fencing", "locktype", "internal/pkg/printable"},
	"internal/discovery/exchange": {"internal/cluster/backup", "internal/discovery/report", "internal/engine/peer", "internal/pkg/errs"},
	"internal/discovery/plan":     {"internal/cluster/members", "internal/discovery/report", "internal/discovery/timing", "internal/pkg/limits"},
	"internal/discovery/record":   {"internal/discovery/report"},
	"internal/discovery/dir":      {"internal/discovery/timing", "internal/engine/datadir", "internal/pkg/errs", "internal/private", "internal/discovery/record", "internal/discovery/rules"},
	"internal/discovery/list":     {"internal/discovery/report", "internal/discovery/timing", "internal/pkg/hostport"},
	"internal/discovery/state":    {"fencing", "internal/discovery/list", "internal/discovery/report", "internal/discovery/timing", "internal/pkg/errs", "internal/pkg/limits", "internal/discovery/record"},
	"internal/discovery/rules":    {"internal/discovery/list", "internal/discovery/record", "internal/discovery/report", "internal/discovery/state", "internal/discovery/timing", "internal/state/wire", "internal/pkg/limits"},
	"internal/discovery/status":   role("internal/cluster/health", "internal/discovery/...", "internal/engine/peer", "internal/engine/raft", "internal/engine/replica"),
	"internal/forward":            role("internal/lockservice", "internal/discovery/timing", "internal/engine/peer", "internal/link", "internal/session", "internal/discovery/exchange"),
	"internal/discovery":          role("internal/discovery/...", "internal/forward", "internal/cluster/backup", "internal/cluster/health", "internal/cluster/members", "internal/engine/...", "internal/link"),
	"internal/node":               role("internal/discovery", "internal/discovery/report", "internal/discovery/timing", "internal/forward", "internal/lockservice", "internal/server/tenant", "internal/fast", "internal/client", "internal/server", "internal/session", "internal/session/quota", "internal/protocol", "internal/cluster/...", "internal/engine/...", "internal/holdctx", "internal/link", "internal/discovery/status"),

	// Scheduling, of which the core knows nothing.
	"internal/spread":    {"locktype", "queue", "sessions", "fencing", "internal/state/wire", "internal/pkg/backoff", "internal/pkg/check", "internal/pkg/errs", "internal/pkg/shard"},
	"internal/jobs/cron": {"internal/state/cronmark", "locktype", "internal/state/wire", "internal/pkg/check", "internal/pkg/limits"},
	"internal/jobs":      {"internal/state/cronmark", "locktype", "internal/jobs/cron", "internal/node", "internal/pkg/...", "internal/protocol", "internal/session", "internal/state/wire"},
	"internal/routing":   {"internal/holdctx"},
	"internal/work":      {"internal/pkg/printable", "internal/jobs/cron", "internal/pkg/limits", "locktype", "queue", "internal/pkg/errs", "internal/pkg/proc", "internal/session", "internal/state/wire"},
	"internal/elections": {"internal/pkg/printable", "locktype", "internal/pkg/check", "internal/pkg/namedstats"},

	// The whole node.
	"internal/assembly": {"internal/work", "internal/elections", "internal/routing", "internal/jobs", "locktype", "internal/cluster/health", "internal/node"},
	".":                 role("internal/work", "internal/jobs", "internal/jobs/cron", "internal/assembly", "internal/node", "internal/cluster/backup", "internal/cluster/health", "internal/cluster/members", "internal/holdctx", "internal/session", "internal/session/quota", "internal/protocol", "internal/engine/...", "internal/boottime", "internal/link"),
	"internal/door":     {"internal/work", "internal/elections", "internal/routing", "internal/jobs", ".", "internal/assembly", "internal/cluster/health", "internal/link", "internal/node", "internal/pkg/check", "internal/session", "internal/session/quota"},

	// Packages built on the public API.
	"app":                    {"internal/jobs/cron", "internal/spread", "internal/door", "internal/routing", ".", "fencing", "internal/engine/datadir", "internal/origin", "internal/pkg/hostport", "internal/pkg/logqueue", "internal/pkg/secrets", "internal/typed", "internal/engine/datadir"},
	"election":               {"internal/work", "internal/session", "internal/state/cronmark", "internal/elections", "internal/routing", "internal/jobs", "internal/door", "internal/pkg/backoff", "internal/pkg/check", "internal/jobs/cron", "internal/spread", "internal/pkg/proc", ".", "sessions", "fencing", "internal/holdctx", "internal/link", "internal/node", "internal/pkg/logqueue"},
	"election/router":        {".", "election", "fencing", "fencing/httpfence", "sessions", "internal/door", "internal/routing", "internal/spread", "internal/pkg/backoff", "internal/pkg/check"},
	"dashboard":              {"internal/pkg/printable", "internal/discovery/exchange", "internal/work", "internal/state/cronmark", "internal/door", ".", "dashboard/api", "queue", "sessions", "fencing", "internal/typed", "internal/node", "internal/origin", "internal/protocol", "internal/engine/raft", "internal/cluster/health", "internal/jobs/cron", "internal/spread"},
	"dashboard/...":          {}, // programs that read the JSON link no Raft
	"cmd/...":                {"internal/work", "internal/boottime", ".", "dashboard/api", "internal/pkg/hostport", "internal/typed", "internal/cluster/health", "internal/cluster/backup", "internal/engine/datadir", "locktype"},
	"adapters/...":           {".", "fencing", "adapters/internal/...", "locktest"},
	"adapters/internal/once": {"internal/jobs", "internal/door", ".", "internal/node", "internal/pkg/check", "internal/jobs/cron"},
	"adapters/redistier":     {".", "fencing", "internal/boottime", "internal/holdctx"},
	"metrics":                {".", "sessions"},
	"metrics/...":            {".", "metrics", "locktest", "fencing"},
	"tracing":                {"."},
	"remote":                 {"internal/door", "internal/lockservice", ".", "fencing", "remote/quorumlockv1", "remote/quorumlockv1/...", "internal/link", "internal/origin", "internal/pkg/rawconn", "internal/private", "internal/typed"},
	"remote/...":             {"remote/..."},
	"remote/regions":         {".", "remote", "fencing"},
	"locktest":               {"internal/door", ".", "sessions", "fencing", "internal/link", "internal/testing/lab", "internal/testing/probe", "internal/testing/simnet"},
	"examples/...":           {".", "app", "metrics", "election", "election/router", "locktest", "dashboard", "remote", "sessions", "fencing", "fencing/...", "internal/testing/crew", "internal/testing/ports"},
	"bench":                  {".", "app", "dashboard", "dashboard/api", "election", "election/router", "remote", "fencing", "internal/discovery/dir", "internal/pkg/shard", "internal/testing/lab", "internal/testing/probe", "internal/testing/ports", "internal/testing/subprocess"},

	// Test support. A package that is not named has only tests, or imports nothing of this module.
	"internal/testing/...":         {},
	"internal/testing/crew":        {"internal/testing/subprocess"},
	"internal/testing/lab":         {"internal/engine/osdisk", "internal/link"},
	"internal/testing/lockfsmtest": {"queue", "sessions", "fencing", "internal/state/lockfsm", "internal/state/wire"},
	"internal/testing/remaining":   {"internal/testing/testenv"},
	"internal/testing/reporttest":  {"internal/discovery/report", "internal/engine/peer"},
	"internal/testing/testenv":     {"internal/engine/raft", "internal/testing/ports", "internal/testing/subprocess"},
	"internal/testing/simlog":      {"internal/engine/raft", "internal/state/lockfsm", "internal/state/wire", "internal/testing/testenv"},
	"internal/testing/probe":       {".", "sessions", "internal/..."},
	"internal/testing/simtest":     {".", "sessions", "fencing", "internal/...", "locktype"},
	"internal/testing/testcluster": {".", "locktest", "internal/..."},

	// The module of the outer tests.
	"tests":         {},
	"tests/...":     {},
	"tests/torture": {".", "remote", "fencing", "fencing/...", "internal/testing/crew", "internal/testing/harm", "internal/testing/ports"},

	"tests/manifesttest/migrating": {".", "app", "election", "fencing"},
}

// role returns what every role of a node may import, and more.
func role(more ...string) []string {
	return append([]string{"queue", "sessions", "fencing", "locktype", "internal/state/...", "internal/pkg/..."}, more...)
}
