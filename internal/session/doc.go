// Package session owns the sessions, claims and holds of this process.
//
// It batches requests for the log, renews sessions, matches effects with the calls that wait for them, and
// ends a session when its own clock says that it can no longer be trusted (trust.go). It reaches the log
// through a Backend: package local on a replica, and package client in a process without one. Claims,
// sessions and batches change together under one mutex, so they stay in one package.
package session
