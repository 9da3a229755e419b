// Package protocol defines the frames that a client and a replica exchange over a link. Their field names are
// the JSON format, which must stay compatible between versions. Package client has one end and package server
// the other. The argument is in docs/design/clients.md.
package protocol
