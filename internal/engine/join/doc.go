// Package join finds a cluster by Options.Peers, a list of addresses without replica IDs. A [Joiner] obtains an ID for an
// empty data directory, and a running replica uses a [Prober]. docs/design/healing.md explains why this is safe.
//
// A probe asks the process at one address to describe itself, and a round probes all other addresses. A Joiner that
// learns of a cluster asks a member to admit it. Otherwise it bootstraps one, in two phases:
//
//  1. When every address has an empty directory, it proposes their set of disk IDs and confirms it, that is, agrees to it
//     durably. The bootstrap ID is a digest of that set, and tells apart clusters of the same name.
//  2. When all have confirmed the same set, it takes its position in the list as its replica ID.
package join
