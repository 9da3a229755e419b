package session

import (
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/admission"
)

// A LoadControl holds back the work of a manager while the cluster is overloaded. It only chooses when a message is sent,
// so no lease depends on it. See "Overload" in docs/design/clients.md.
type LoadControl struct {
	*proc.Env
	loadConfig
	manager *Manager

	signs overloadSigns
	yield yieldState
}

// A loadConfig has the parameters in which the LoadControls of the three kinds of manager differ.
type loadConfig struct {
	gate           *admission.Gate                    // admission control for the whole node
	lane           int                                // this manager's lane (queue) in the gate
	observeLatency func(lane int, s admission.Sample) // receives the latency of each batch; may be nil
	isReplicaSlow  func() bool                        // see MainLink; nil except in a client
}

func (c *LoadControl) init(m *Manager, cfg loadConfig) {
	c.Env = m.Env
	c.loadConfig = cfg
	c.manager = m
	if c.isClient() {
		c.yield.handshake = make(chan struct{})
	}
}
