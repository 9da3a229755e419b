// Package spread decides which member of a spread (election.Spread) runs which key. It reads no clock and does no I/O.
//
// Every member holds one shared lock, publishes a [Report] as its value, and watches the locks under the prefix. A wrong
// decision cannot give a key two leaders, because only the key's lock makes a leader. See
// docs/design/elections-and-jobs.md.
package spread
