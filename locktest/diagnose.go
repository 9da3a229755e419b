package locktest

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

const (
	outageCheckInterval = 5 * time.Second
	longOutage          = 15 * time.Second // with the default timeouts, a cluster recovers sooner
)

// outage says which running nodes cannot lock, and why. It is empty if some run, and all of them are ready.
func (c *Cluster) outage() string {
	var lines []string
	running := c.runningReplicas()
	if len(running) == 0 {
		lines = append(lines, "no node is running")
	}
	for _, id := range running {
		if s := c.Node(id).Status(); !s.Ready {
			lines = append(lines, fmt.Sprintf("node %d is not ready: %v", id, s.Health))
		}
	}
	if len(lines) == 0 {
		return ""
	}
	if down := slices.DeleteFunc(c.Replicas(), func(id uint64) bool { return slices.Contains(running, id) }); len(down) > 0 {
		lines = append(lines, c.deployment.describeDown(down))
	}
	return "\n\t" + strings.Join(lines, "\n\t")
}

// reportOutages describes each long outage once, until stop is closed. A test may intend one, so it is no failure.
func (c *Cluster) reportOutages(w io.Writer, test string, stop <-chan struct{}) {
	var lasted time.Duration
	for {
		select {
		case <-stop:
			return
		case <-time.After(outageCheckInterval):
		}
		outage := c.outage()
		if outage == "" {
			lasted = 0
			continue
		}
		if lasted == longOutage {
			fmt.Fprintf(w, "locktest: %s: an outage has lasted %v, and calls without a deadline may wait until it ends:%s\n", test, lasted, outage)
			if len(c.runningReplicas()) == 0 {
				return // the timer would keep synctest from detecting a deadlock
			}
		}
		lasted += outageCheckInterval
	}
}

// inBubble reports whether the caller runs in a synctest bubble, where a time has no monotonic reading.
func inBubble() bool {
	now := time.Now()
	return now == now.Round(0)
}

// checkBubble explains the runtime's fatal error that usually follows a call across a bubble's boundary. It does not panic,
// since some such calls work.
func (c *Cluster) checkBubble() {
	if inBubble() != c.bubbled && !c.warnedOfBubble.Swap(true) {
		fmt.Fprintln(c.stderr, "locktest: a cluster is used both inside and outside a synctest bubble: call New inside synctest.Test, with the t that it passes")
	}
}
