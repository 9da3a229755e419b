package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock"
)

// thinJob measures one caller of the Python and of the Node client in the fast tier, beside one of redis-py's Lock.
// The callers are the scripts in callers/.
const thinJob = "thin"

const (
	pythonName  = "python"
	nodeName    = "node"
	redisPyName = "redis-py"
)

// The thin clients call five replicas, which mostly relay to the owner of a slot, and a lone one, which is one process like Redis.
const (
	viaFive = "five replicas"
	viaOne  = "one replica"
)

// A scriptCaller is a caller in another language, and the servers that it calls.
type scriptCaller struct {
	name    string
	where   string
	process *child
	servers *cluster
}

func (b *bench) thin(ctx context.Context) {
	var callers []scriptCaller
	join := func(where string, start func() (*cluster, error), names ...string) (end func()) {
		servers, err := start()
		if err != nil {
			b.miss(thinJob, strings.Join(names, ", "), err)
			return func() {}
		}
		for _, name := range names {
			if c, err := b.startScript(ctx, name, servers); err != nil {
				b.miss(thinJob, name, err)
			} else {
				c.where = where
				callers = append(callers, c)
			}
		}
		return servers.end
	}
	if b.has(quorumlockName) {
		defer join(viaOne, func() (*cluster, error) { return b.startLoneReplica(ctx) }, pythonName, nodeName)()
		defer join(viaFive, func() (*cluster, error) { return b.startServingCluster(ctx, thinJob) }, pythonName, nodeName)()
	}
	if b.has(rueidisName) || b.has(goredisName) {
		defer join("", func() (*cluster, error) { return b.startRedisServer(ctx) }, redisPyName)()
	}
	for _, c := range callers {
		defer c.process.end()
	}
	for round := range b.plan.rounds {
		for _, c := range callers {
			values, err := b.scriptTurn(ctx, c, round)
			b.note(row{Job: thinJob, System: c.name, Callers: 1, Where: c.where, Values: values}, err)
		}
	}
}

func (b *bench) startLoneReplica(ctx context.Context) (*cluster, error) {
	web, err := initialMembers(1)
	if err != nil {
		return nil, err
	}
	return b.startCluster(ctx, thinJob+"-lone", web)
}

// startScript starts a caller, and has it lock each of its names once, so that every slot of the fast tier has an owner.
func (b *bench) startScript(ctx context.Context, name string, servers *cluster) (c scriptCaller, err error) {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", library).Output()
	if err != nil {
		return c, fmt.Errorf("the source of %s is not found: %w", library, err)
	}
	in := func(path string) string { return filepath.Join(strings.TrimSpace(string(root)), path) }
	cmd := exec.Command("node", in("bench/callers/caller.mjs"))
	if name != nodeName {
		cmd = exec.Command(python(ctx), "-B", in("bench/callers/caller.py"), name)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+in("clients/python/src"))
	}
	cmd.Args = append(cmd.Args, slices.Sorted(maps.Values(servers.web))...)
	c = scriptCaller{name: name, servers: servers}
	if c.process, err = startCommand(cmd, filepath.Join(b.dir, name+".log")); err != nil {
		return c, err
	}
	for _, first := range c.names() {
		r, err := c.process.ask(ctx, order{Do: "pairs", Names: []string{first}, For: 1})
		if err != nil {
			c.process.end()
			return c, err
		}
		b.about[name] = r.Text
	}
	return c, nil
}

// python returns the interpreter of both Python callers. Debian's python3-redis is only for Debian's own.
func python(ctx context.Context) string {
	for _, path := range []string{"/usr/bin/python3", "python3"} {
		if exec.CommandContext(ctx, path, "-c", "import redis").Run() == nil {
			return path
		}
	}
	return "python3"
}

func (c scriptCaller) names() []string {
	names := make([]string, namesPerCaller)
	for k := range names {
		names[k] = quorumlock.FastPrefix + callerName(thinJob, 0, k)
	}
	return names
}

// scriptTurn warms a caller up, which Node's compiler needs, and then measures it and its servers over the same interval.
func (b *bench) scriptTurn(ctx context.Context, c scriptCaller, round int) (map[string]float64, error) {
	if _, err := c.process.ask(ctx, order{Do: "pairs", Names: c.names(), For: b.plan.lone}); err != nil {
		return nil, err
	}
	burden := order{Do: "burden", For: b.plan.turn}
	if b.profiles != "" && c.name != redisPyName {
		burden.Profile = filepath.Join(b.profiles, fmt.Sprintf("%s-%s-of%d-round%d.pprof", thinJob, c.name, len(c.servers.members), round+1))
	}
	var servers map[string]float64
	metered := make(chan error, 1)
	go func() {
		var err error
		servers, err = c.servers.sum(ctx, burden)
		metered <- err
	}()
	got, err := c.process.ask(ctx, order{Do: "pairs", Names: c.names(), For: b.plan.turn})
	if err = errors.Join(err, <-metered); err != nil {
		return nil, err
	}
	if percent, ok := servers["cpu_percent"]; ok {
		got.Values["server_cpu_us_per_pair"] = 1e4 * percent / got.Values["pairs_per_s"]
	}
	return got.Values, nil
}

func (rs *rows) thinFigures() (fs []figure) {
	for _, where := range []string{viaOne, viaFive} {
		for _, name := range []string{pythonName, nodeName} {
			rs.over(&fs, fmt.Sprintf("thin_%s_%s_vs_redis_py", name, strings.Fields(where)[0]),
				fmt.Sprintf("fast pairs/s, one caller in %s and %s, to %s", name, where, redisPyName),
				key{thinJob, name, 1, 0, where}, "pairs_per_s", key{thinJob, redisPyName, 1, 0, ""}, "pairs_per_s", least(0.5))
		}
	}
	return fs
}
