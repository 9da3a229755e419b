// Package errs has the sentinel errors of the API, which package quorumlock documents, and the helpers that
// wrap them.
package errs
