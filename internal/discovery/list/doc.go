// Package list keeps the answers of Options.Discover, and tells what they prove.
//
// An answer may come from a cache. So an instance that an answer lacks may have ended, or may be newer than the answer. A
// [List] has the latest answer, and its history. [Sightings] and [RecentProcesses] have the instances that must be
// listed, or be proven gone, before a cluster is founded.
//
// The package does no I/O, and reads no clock. Its times are uptimes of the process, and its caller does the locking.
package list
