// Package exchange defines the messages between instances, and sends them over a stream. Nearly every message carries a
// report, in which its sender describes itself.
//
// The messages travel as JSON between different releases, so their keys must not change.
package exchange
