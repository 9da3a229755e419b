// Package machine wraps the state machine of package lockfsm in a mutex, so that the Raft engine can apply entries
// while other goroutines read the state. It also converts the state into API values, and its failure codes
// (lockfsm.Cause) into API errors.
package machine
