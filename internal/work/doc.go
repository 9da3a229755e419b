// Package work shares the state of an application's singletons, keys and jobs with all processes, and carries an
// operator's requests back to them.
//
// A process publishes a state as the JSON value of a shared lock under Prefix. So a state ends with its process, and the
// state machine knows nothing of it. A request is a request to yield for such a lock. Processes of different releases read
// each other's values, so fields may only be added. See docs/design/elections-and-jobs.md, "States and requests".
package work
