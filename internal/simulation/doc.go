// Package simulation plays every kind of caller against real nodes over a simulated log, on simulated time, and checks
// the recorded history against the guarantees of the README. It has only tests. From the repository's root:
//
//	go test ./internal/simulation                                          # fixed seeds
//	QUORUMLOCK_SEED=7 go test -run 'TestSimulation$' ./internal/simulation # one seed
//	go run ./internal/soak -for 1h                                         # fresh seeds
//
// A seed gives a Plan (plan_test.go): a random subset of the features, and a schedule of faults. A world (world_test.go)
// plays the plan and records a History (history_test.go). The checks (check_*_test.go) read nothing but that history.
package simulation
