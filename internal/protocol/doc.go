// Package protocol defines the frames that a client and a replica exchange over a link, the connection between them.
// The JSON keys in the struct tags are the wire format, and must stay compatible between versions. Package client
// implements one end and package server the other. See docs/design/clients.md.
package protocol
