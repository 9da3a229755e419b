// Package proctest has the tests in which replicas are processes of their own, which are killed,
// stopped and cut off.
package proctest
