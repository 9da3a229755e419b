// Package datadir owns a replica's data directory. It locks the directory, verifies that it belongs to the replica and
// is intact, and makes each change durable. It uses no network and runs no Raft.
//
//   - The manifest names the cluster and the replica that own the directory.
//   - The disk ID is the directory's random identifier. It is never zero.
//   - A boot is one run of the replica, with an epoch (its sequence number) and a random incarnation. It is published
//     once a peer may know of it.
//   - The directory is bootstrapped once the replica may exchange Raft messages. Until then dragonboat's files may be
//     discarded, and the options of the first start corrected.
//   - A shard is dragonboat's Raft group. Shards are numbered from 1, and groups from 0.
//
// A start calls [Open], [Dir.CheckEngine], [Dir.Boot], [Dir.PrepareEngine] and [Dir.MarkBootstrapped], in that order.
// [OpenUnused] opens a directory that has no replica ID yet, and [OpenStopped] opens one for reading.
//
// Some file names and JSON keys use older terms. Releases have stored them, so they must not change.
package datadir
