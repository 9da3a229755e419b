package machine

import (
	"bytes"
	"sync"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// NewForClient returns a machine that keeps only a feature level. No entry may be applied to it.
func NewForClient(maxLevel byte) *Machine { return newMachine(emptyState(maxLevel, wire.BaseVersion)) }

// emptyStates has the immutable states that all clients share, by their two levels.
var emptyStates sync.Map

func emptyState(maxLevel, level byte) *lockfsm.FSM {
	fsm, ok := emptyStates.Load([2]byte{maxLevel, level})
	if !ok {
		fsm, _ = emptyStates.LoadOrStore([2]byte{maxLevel, level}, lockfsm.NewAtLevel(maxLevel, level))
	}
	return fsm.(*lockfsm.FSM)
}

// InstallClientSnapshot temporarily installs a client snapshot (the part of a replica's state that concerns this
// process, which has no replica) and calls the OnRestore callback, which reconciles in-flight calls with it. Only the
// feature level is kept afterwards, because a client has no state of its own.
func (m *Machine) InstallClientSnapshot(snapshot []byte) error {
	_, maxLevel := m.fsm.HaltLevelAndMaxLevel()
	fsm, err := lockfsm.RestoreClientSnapshot(bytes.NewReader(snapshot), maxLevel)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fsm = fsm
	m.onRestore()
	m.fsm = emptyState(maxLevel, fsm.View().FeatureLevel())
	return nil
}

// SetClientLevel sets the feature level of a client's machine, in place of a snapshot that would be empty.
func (m *Machine) SetClientLevel(level byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, maxLevel := m.fsm.HaltLevelAndMaxLevel()
	m.fsm = emptyState(maxLevel, min(level, maxLevel))
}
