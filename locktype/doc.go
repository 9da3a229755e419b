// Package locktype defines the value and error types of package quorumlock, which has an alias for each of them.
// Programs use those aliases and need not import this package. Methods, options and sentinel errors named in this
// documentation belong to package quorumlock.
package locktype
