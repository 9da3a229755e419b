// Package mux multiplexes streams over one link, so that the links to the slots of the fast tier need no connections of
// their own. Frames of several streams share a write.
//
// The dialling end opens streams, and the accepting end serves them. A stream delivers a prefix of what was sent, whole and
// in order, as a connection does: no safety argument tells the two apart. There is no flow control per stream. One whose
// receiver falls too far behind is closed, so it never delays the others.
package mux
