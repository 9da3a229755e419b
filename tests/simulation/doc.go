// Package simulation plays every kind of caller against real nodes on simulated time, and checks the recorded history
// against the guarantees of the README. TestSimulation puts a simulated log under the nodes. TestRealReplicas runs the
// engine, the transport and the log store too, over a simulated network. TestInstances runs identical instances
// there, with Options.Discover (instances_*_test.go). From the repository's root:
//
//	go test ./tests/simulation                                          # fixed seeds
//	QUORUMLOCK_SEED=7 go test -run 'TestSimulation$' ./tests/simulation # one seed
//	go run ./internal/testing/soak -for 1h                              # fresh seeds
//	go run ./internal/testing/soak -for 1h -of real                     # with real replicas
//	go run ./internal/testing/soak -for 1h -of instances                # with identical instances
//
// A seed gives a Plan (plan_test.go, real_plan_test.go): a random subset of the features, and a schedule of faults. A world
// (world_test.go) plays the plan on a platform (simlog_test.go, real_test.go) and records a History (history_test.go). The
// checks (check_*_test.go) read nothing but that history.
package simulation
