package discovery

import (
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/link"
)

// MayServe reports whether the hosted replica may serve clients. It is false from the first moment after a long pause.
func (in *Instance) MayServe() bool { return int64(in.LeaseClock()) < in.servesUntil.Load() }

// checkPauseLocked renews or ends the time for which the hosted replica may serve.
func (in *Instance) checkPauseLocked() {
	now := in.now()
	if rules.WasPaused(in.state, now) {
		in.state.NotePause(now)
	}
	in.state.Pause = rules.DecideServing(in.state, now)
	in.servesUntil.Store(int64(in.state.Pause.ServesUntil))
}

// A guardedLink is the replica's end of a link. It fails while the replica may not serve.
type guardedLink struct {
	link.Stream
	mayServe func() bool
}

func (l guardedLink) Send(frame []byte) error {
	if !l.mayServe() {
		l.Close()
		return status.ErrPaused
	}
	return l.Stream.Send(frame)
}
