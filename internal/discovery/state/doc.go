// Package state has what an instance knows, and the phase that the instance is in.
//
// Begin with transitions.go. That file has every change of the phase and of the [State.Revision]. Package rules decides
// when a transition is allowed. Package discovery calls both packages, and does the I/O.
//
// The package does no I/O, and reads no clock. Its caller does the locking. A point in time is an uptime of the process,
// unless its comment names another clock.
package state
