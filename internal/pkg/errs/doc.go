// Package errs defines the sentinel errors of the API and the helpers that wrap them. Package quorumlock re-exports and
// documents the errors.
package errs
