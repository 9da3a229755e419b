// Package discovery keeps a Raft group alive among identical instances, the processes with Options.Discover. It reads
// the discovery list, exchanges reports with the other instances, founds a cluster when there is none, and starts and stops
// the hosted replica. The program's locks go through a client, for which this package supplies the route.
//
// An [Instance] runs the loops and does the I/O. For each event it asks a rule, makes the transition that the rule allows,
// and then calls applyStateLocked. The method followProposal is a short example. Only the Instance changes the state. Three of
// its parts only read the state: contacts has the streams to the other instances, ownAddress finds the address to listen
// at, and a status.View describes the instance to operators.
//
// These parts can be read and tested without an instance:
//
//   - Package state has the phase, the transitions, and what an instance knows.
//   - Package rules has the decisions that prevent a second cluster.
//   - Package report has the reports in which instances describe themselves.
//   - Package exchange has the messages that carry the reports.
//   - Package list keeps the answers of Discover, and tells what they prove.
//   - Package dir manages an instance's directory, and reads and writes the record for the next process.
//   - Package record has the format of that record.
//   - Package plan chooses the voters.
//   - Package status tells operators what an instance knows, and has the text of the rules' verdicts.
//   - Package timing has the durations.
//   - Package internal/forward takes a call to the instance whose replica can serve it.
//
// For the choice of voters, an instance's age is the longest time that a process has run on its directory since the last
// Shutdown. The instance is proven if that is a minute, or two thirds of the oldest instance's age. Otherwise it is a
// newcomer, which may be about to crash. A member's age in a founding is different: it counts from the first answer that
// named the member.
//
// A restarted process resumes the replica in its directory. The gap is the time since that replica last ran, and a witness
// is an instance that has followed its cluster throughout.
//
// A rival is a running cluster other than the one that an instance follows. It may be of another deployment.
//
// docs/design/discovery.md has the rules, and explains why they give only one cluster.
package discovery
