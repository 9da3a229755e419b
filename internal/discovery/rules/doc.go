// Package rules decides what an instance may do, so that only one cluster grants locks.
//
// A rule takes the instance's state and the time, and returns a decision. It changes nothing, does no I/O, and reads no
// clock. Package discovery carries the decision out. A rule that allows a step returns a [Verdict], which names the unmet
// condition as the Spin models do. Package status has the text of a verdict.
//
// docs/design/discovery.md numbers the rules for safety. These files have them:
//
//   - founding.go and judge.go have rules 1 to 3, which allow a new cluster.
//   - known_members.go keeps rule 2 in force across a restart.
//   - erasure.go decides whether rule 4 holds although a record is left. The rest of rule 4 is steps, and so is rule 6.
//   - record.go, resume.go and stays_listed.go have rule 5, which allows a restarted process to reopen its replica.
//
// The rules decide on facts that two other packages keep. Package list tells which of two answers is later, and which
// processes an answer may hide. Package state tells which members the instance knows, and what has changed since a report.
//
// The rules assume that the discovery list names every running instance. These files guard against a list that does not:
//
//   - deployment.go tells this deployment from another.
//   - adoption.go decides which cluster an instance follows.
//   - rivals.go stops a cluster that must not run beside another cluster.
//   - pause.go stops a replica that may have missed a founding.
//   - dropped.go stops a replica that the list may have dropped, and makes a founding wait for that.
//
// founder.go chooses the founder, which affects only availability.
package rules
