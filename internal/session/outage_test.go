package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A handoverBackend learns of the next leader just after it has reported that there is no contact.
type handoverBackend struct {
	Backend
	group *Group
}

func (b handoverBackend) InContact(int) bool {
	hadLeader := b.group.leader != 0
	b.group.leader = 2
	return hadLeader
}

func (handoverBackend) ReconnectedSince(time.Duration) bool { return false }

func TestEndOfAHandoverIsNoOutage(t *testing.T) {
	m := &Manager{Env: new(proc.Env), roleConfig: roleConfig{handoverTime: time.Second}}
	m.LeaseClock = func() time.Duration { return time.Hour }
	g := &Group{manager: m}
	m.backend = handoverBackend{group: g}
	require.False(t, g.hasLostContact())
}
