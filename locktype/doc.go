// Package locktype defines the values and the error types of package quorumlock, which has an alias for each of them.
// Programs use those aliases, and need not import this package. Names of calls, options and sentinel errors in this
// documentation are those of package quorumlock.
package locktype
