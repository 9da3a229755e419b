// Package node composes the roles into a replica (replica.go) or a client (client.go). It takes each call to
// the tier of its name, and orders the shutdown. Package quorumlock documents its methods, and forwards to
// them.
package node
