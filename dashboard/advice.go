package dashboard

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/node"
)

// status returns the node's status, corrected by the result of a quorum check, and the operator's next step.
func (h *handler) status(quorumErr error) (s quorumlock.Status, nextStep string) {
	s, report := (*node.Node)(h.node).Diagnose()
	report = report.AfterQuorumCheck(quorumErr)
	s.Health = report.Health
	return s, report.NextStep()
}
