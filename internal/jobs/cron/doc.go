// Package cron decides which run of a scheduled job is due. It reads no clock and does no I/O: election.Cron carries out
// its plans. docs/design/elections-and-jobs.md has the safety argument.
//
// A register is a named number in the cluster that only ClaimTick raises. The register with a job's name holds the planned
// time of the last claimed run. A mark is a further register of that job, with a suffix to its name.
//
// Times of type int64 are Unix times in milliseconds, and 0 means none.
package cron
