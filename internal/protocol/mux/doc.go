// Package mux multiplexes streams over one link (a framed connection to a replica), so that the slots (shards) of the
// fast tier do not each need a connection. Frames of several streams are coalesced into one write.
//
// The dialing end opens streams, and the accepting end serves them. Like a connection, a stream delivers a prefix of
// the frames that were sent, intact and in order, so the safety arguments apply equally to both. There is no per-stream
// flow control. A stream whose receiver falls too far behind is closed, so that it never delays other streams.
package mux
