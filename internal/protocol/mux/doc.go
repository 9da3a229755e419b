// Package mux multiplexes streams over one link (a framed connection to a replica), so that a client does not need a
// connection for each slot (a shard of the in-memory fast tier). Frames of several streams are coalesced into one
// write.
//
// The dialing end opens streams, and the accepting end serves them. Like a connection, a stream delivers a prefix of
// the frames that were sent, intact and in order. The lock protocol is therefore as safe over a stream as over a
// connection. There is no per-stream flow control. A stream whose receiver falls too far behind is closed, so that it
// never delays other streams.
package mux
