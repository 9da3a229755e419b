// Package raftlog is the write-ahead log of a process. It stores the terms, votes, entries and snapshot metadata of all
// its Raft groups in one append-only log, and implements dragonboat's raftio.ILogDB.
//
// A log is synced or buffered. This comment describes a synced log, and its last section says how a buffered log differs.
//
// # Layout
//
// The log is a directory of consecutively numbered segment files. A segment is a header followed by frames. A frame is
// one record, prefixed with a length, a CRC-32C and a sequence number. Each call that changes durable state writes one
// record, with one write(2) and one fdatasync, on the caller's goroutine. Frequently read state, such as terms and
// votes, is kept in memory, along with the location of each entry. The entries themselves are read from the files. The
// same code builds the in-memory state from records when they are written and when they are replayed at startup.
//
// Each segment starts with a checkpoint: a record of the complete state except for the contents of the entries. So an
// old segment is needed only for its live entries: those that Raft has neither compacted nor overwritten. A segment
// without any is recycled. If a few entries pin a lot of space, the entries of the oldest segments are copied to the
// newest.
//
// # What must never be lost
//
// Other replicas depend on this replica's terms, votes and entries. Each is durable before the call that saves it
// returns, and the Raft engine sends no acknowledgment before then. A record is recovered completely or not at all.
//
// # What may be lost
//
// The commit index need not be durable. It says what a quorum is known to have stored, and a replica that forgets it
// learns it again from the leader, or recomputes it as the leader. (Ongaro's thesis lists it as volatile state: figure
// 3.1 and section 3.8.) So an update of the commit index alone is kept in memory and not written, and every record
// includes the latest commit index of each Raft group that it covers.
//
// The exception is a commit index that may commit a membership change. The engine uses the former voters until it knows
// that the change is committed, and those may no longer be able to elect a leader. So every advance of the commit index
// is written until it covers the log's last membership change. The consequences are:
//
//   - Each durable term, vote or entry is stored with the commit index known at that time. A replica restarts as if it
//     had never received the later messages that only advanced its commit index. Raft tolerates lost messages anyway.
//   - The engine changes membership when it applies a change, not when it appends it. A second change is proposed only
//     after the first was applied, so the message with the second change also carries a commit index that covers the
//     first. That index is written in the same record as the second change. A replica that has a configuration entry
//     therefore always restarts knowing that all earlier membership changes are committed.
//   - The state machine is in memory, and is rebuilt from a snapshot and the entries after it. (An on-disk state
//     machine could be ahead of the commit index after a restart. The engine allows that, but it is untested with this
//     log.)
//   - A snapshot covers only committed entries, and the engine refuses to start with a commit index below its snapshot.
//     So the record that saves a snapshot also raises the commit index to the snapshot's index.
//
// # Torn writes and corruption
//
// Only one write is in flight at a time, and a failed write or fsync fails the store permanently: the state of the disk
// is then unknown, and a second fsync may succeed without writing the data that the first one lost. So the operating
// system has reported every frame but the last as durable. The last frame may be torn, in which case it was never
// acknowledged and is discarded. Any other invalid frame was acknowledged and has since been corrupted. Open then
// fails, because the frame may hold a vote or an entry. Open tells the two cases apart by looking for a later valid
// frame, which never follows a torn one. Close appends a record of commit indexes, so after a clean shutdown the last
// frame holds nothing that was acknowledged.
//
// If the end of the log was lost, there is no later frame either. The watermark detects that case. It is an empty
// marker file whose name encodes a durable position of the log: a segment number, a sequence number and the size of
// that segment. The watermark advances when a segment is created or grows, and in Close. Open rejects a log that ends
// before it. See checkNotTruncated, and docs/design/storage.md for the damage that still looks like a torn write.
//
// Stale frames in a recycled file are never mistaken for new ones, because they have lower sequence numbers. The
// checksum covers the sequence number and a random per-log salt, so even a record that contains the image of a frame
// cannot pass for one.
//
// After a restart, nothing is appended to an existing segment. The last recovered frame may exist only in the page
// cache, if its fsync failed or never ran. Its contents are therefore rewritten to a new segment, under the same
// sequence number. A segment logically ends where the next one starts, regardless of any further bytes in its file, so
// a torn frame can never be combined with later ones. A new segment gets its final name only after its header and
// checkpoint are durable.
//
// # A buffered log
//
// A log that is created with a [Factory.CacheID] waits for no sync. It is for a replica that never runs again after a
// power loss. A record counts as saved once it is written and the watermark is renamed to cover it. The kernel may
// still lose the record, if a writeback fails. Open then finds that the log ends before its watermark, and fails. Open
// also fails if the cache ID has changed, since the watermark itself may then be out of date. A goroutine syncs the
// segments in the background, and an error fails the store. Writes wait for a sync that hangs for several seconds.
// The full argument is in docs/design/storage.md.
package raftlog
