// Package rules decides what an instance may do, so that only one cluster grants locks.
//
// A rule takes the instance's state and the time, and returns a decision. It changes nothing, does no I/O, and reads no
// clock. Package discovery carries the decision out.
//
// docs/design/discovery.md numbers the rules for safety. These files have them:
//
//   - founding.go and judge.go have rules 1 to 3, which allow a new cluster. For rule 2, package list proves that a
//     member has ended.
//   - resume.go and stays_listed.go have rule 5, which allows a restarted process to reopen its replica.
//
// Rules 4 and 6 decide nothing. They are steps of a founding, and that page names their code.
//
// The rules assume that the discovery list names every running instance. These files guard against a list that does not:
//
//   - deployment.go tells this deployment from another.
//   - adoption.go decides which cluster an instance follows.
//   - rivals.go stops a cluster that must not run beside another cluster.
//   - pause.go stops a replica that may have missed a founding.
//
// founder.go chooses the founder, which affects only availability.
package rules
