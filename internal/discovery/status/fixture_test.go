package status

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

var (
	addr  = reporttest.Addr
	addrs = reporttest.Addrs
	now   = state.Time{Uptime: time.Hour}
)

// viewOf returns the view of the instance at host 1, which has got one answer.
func viewOf(listed []string) *View {
	s := state.New(state.Config{})
	s.SetAddress(now, addr(1))
	s.RecordAnswer(now, listed, nil, now.Uptime)
	return NewView(Config{State: s, Names: NewNames(), Now: func() state.Time { return now }})
}
