// Package status tells operators what an instance knows: its health, its warnings, the table of the instances, and the log.
// It reads the instance's state, and never changes it. No founding or grant depends on this package.
package status

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Config connects a View to its instance.
type Config struct {
	Env    *proc.Env
	State  *state.State
	Names  *Names
	Grace  time.Duration
	Auth   peer.Auth
	Joined <-chan struct{} // see discovery.Instance.Joined

	// These functions return what the state lacks.
	Now          func() state.Time
	OwnReport    func() *report.Report
	ClockWarning func() string
	Transport    func() *peer.Transport // returns nil until the instance has an address
	// Probed reports whether the probe of a rollout tries an address, and has found another configuration there.
	Probed func(address string) (isProbed, isMismatch bool)
}

// A View is the operator's view of one instance. The mutex that guards the state also guards the view.
type View struct {
	Config
	Explain Explainer

	waiting    string // see report.Report
	logsOutage bool   // the last result of AssessClient was an outage, which the client logs
	voteWaits  voteWaits
}

// NewView returns the view of an instance that has just started.
func NewView(cfg Config) *View {
	return &View{Config: cfg, Explain: Explainer{State: cfg.State, NameOf: cfg.Names.Of}}
}

func (v *View) hasLeader() bool { return v.State.HasLeader(v.Now()) }

// reportFrom returns the current report of the instance at address, which may be this one, or nil if it does not answer.
func (v *View) reportFrom(address string) *report.Report {
	if address == v.State.Address() {
		return v.OwnReport()
	}
	return v.State.ReportFrom(v.Now(), address)
}
