package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A controller models the Deployment controller and the scheduler of Kubernetes. The world's mutex guards its fields, and
// those of its nodes and pods.
type controller struct {
	*fleet
	nodes    []*kubeNode
	managed  []*kubePod // until they are removed
	replicas int
	template *version
	killedAt moment // when a kubelet last killed or removed a process
	isOver   bool   // the controller and the kubelets stop
}

// A kubeNode is a machine that runs pods.
type kubeNode struct {
	name   string
	boots  int
	diedAt moment // 0 while it runs
}

const (
	// syncPeriod is how often the controller and the kubelets act.
	syncPeriod = 100 * time.Millisecond
	// nodeGracePeriod is for how long the pods of a dead node count as ready.
	nodeGracePeriod = 40 * time.Second
	// evictionTime is when the pods of a dead node are deleted. They stay listed, since no kubelet confirms their end.
	// The default of over five minutes would only add idle time.
	evictionTime = 50 * time.Second
	// progressDeadline is the default of progressDeadlineSeconds. Here it bounds a whole rollout.
	progressDeadline = 10 * time.Minute
)

func (c *controller) step(d dice) {
	var missing int
	c.note(func() {
		c.evict()
		missing = c.reconcile(d)
	})
	for range missing {
		c.create(d.fork())
	}
}

// evict handles the pods of dead nodes. The mutex is held.
func (c *controller) evict() {
	for _, p := range c.managed {
		if p.node.diedAt != 0 && c.now()-p.node.diedAt > nodeGracePeriod {
			p.readyAt = 0
		}
		if p.node.diedAt != 0 && c.now()-p.node.diedAt > evictionTime {
			c.deletePods([]*kubePod{p}, 1)
		}
	}
}

// bounds returns maxSurge and maxUnavailable. Both are 25% by default.
func (c *controller) bounds() (surge, unavailable int) {
	if c.has(fullSurge) {
		return c.replicas, 0
	}
	return (c.replicas + 3) / 4, c.replicas / 4
}

func (c *controller) isAvailable(p *kubePod) bool {
	return p.readyAt != 0 && c.now()-p.readyAt >= c.MinReady
}

// reconcile takes one step of a rolling update, and returns how many pods to create. The mutex is held.
func (c *controller) reconcile(d dice) (missing int) {
	active, _ := split(c.managed, func(p *kubePod) bool { return p.deletedAt == 0 })
	d.Shuffle(len(active), func(i, j int) { active[i], active[j] = active[j], active[i] })
	current, old := split(active, func(p *kubePod) bool { return p.version == c.template })
	currentUp, currentDown := split(current, c.isAvailable)
	oldUp, oldDown := split(old, c.isAvailable)
	surge, unavailable := c.bounds()
	if missing = min(c.replicas+surge-len(active), c.replicas-len(current)); missing > 0 {
		return missing
	}
	c.deletePods(slices.Concat(currentDown, currentUp), len(current)-c.replicas)
	minAvailable := c.replicas - unavailable
	c.deletePods(oldDown, len(active)-minAvailable-len(currentDown))
	c.deletePods(oldUp, len(currentUp)+len(oldUp)-minAvailable)
	return 0
}

// deletePods deletes up to n of the pods. The mutex is held.
func (c *controller) deletePods(pods []*kubePod, n int) {
	for _, p := range pods[:min(max(n, 0), len(pods))] {
		p.deletedAt = cmp.Or(p.deletedAt, c.now())
	}
}

// create puts a new pod on the running node that has the fewest of its version.
func (c *controller) create(d dice) {
	p := &kubePod{pod: c.schedule(d)}
	c.note(func() {
		load := make(map[*kubeNode]int)
		for _, other := range c.managed {
			if other.deletedAt == 0 && other.version == c.template {
				load[other.node]++
			}
		}
		nodes, _ := split(c.nodes, func(n *kubeNode) bool { return n.diedAt == 0 })
		d.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		p.node = slices.MinFunc(nodes, func(a, b *kubeNode) int { return load[a] - load[b] })
		p.version, c.managed = c.template, append(slices.Clone(c.managed), p)
	})
	p.host.Boot()
	c.logf("%s at %s is created on %s: it %s", p.name, p.address, p.node.name, p.version.behavior)
	c.busy.Go((&kubelet{controller: c, pod: p, dice: d}).run)
}

// remove takes a pod whose process has ended out of the list.
func (c *controller) remove(p *kubePod) {
	p.host.Crash()
	c.note(func() {
		_, c.managed = split(c.managed, func(other *kubePod) bool { return other == p })
		c.setPods(without(c.pods, p.pod))
	})
	c.logf("%s is removed", p.name)
}

func (c *controller) apply(v *version) { c.note(func() { c.template = v }) }

// podsThat returns the pods that match. It calls match with the mutex held.
func (c *controller) podsThat(match func(*kubePod) bool) (pods []*kubePod) {
	c.note(func() { pods, _ = split(c.managed, match) })
	return pods
}

// rolloutProblem returns "" if the Deployment has only its available, current pods, and these are healthy.
func (c *controller) rolloutProblem() string {
	done := c.podsThat(func(p *kubePod) bool { return p.version == c.template && p.deletedAt == 0 && c.isAvailable(p) })
	if all := len(read(c.world, &c.managed)); len(done) != all || all != read(c.world, &c.replicas) {
		return fmt.Sprintf("%d of %d pods are current and available. %s", len(done), all, c.healthProblem())
	}
	return c.healthProblem()
}

// awaitRollout waits as kubectl rollout status does. If the rollout stalls, it ends the run.
func (c *controller) awaitRollout() {
	if !read(c.world, &c.isOver) && !c.await(progressDeadline, func() bool { return c.rolloutProblem() == "" }) {
		c.surprise("the rollout has stalled: %s", c.rolloutProblem())
		c.note(func() { c.isOver = true })
	}
}
