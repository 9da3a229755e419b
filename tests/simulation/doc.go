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
//
// # Instances
//
// The platform behaves as Kubernetes does in two ways:
//
//   - Most pods run before they are listed (instances_late_listing_test.go), for up to 5 s, and in some runs for
//     minutes. Once the list has named a pod, it names the pod until its process has ended. Some runs set
//     Options.Address.
//   - A kill (instances_kill_test.go) writes nothing more, not even the commit index.
//
// A quarter of the seeds play a single event (instances_single_event_test.go), so that no other fault can excuse its
// effects. TestSingleEvents has a fixed seed for each. All but the last also overlap with other events. Each item has an
// event, and then what must hold if it is the only one:
//
//   - Old pods are cut off soon after late-listed pods have got their votes. Their name server has just cached the list.
//     No lock has two holders.
//   - One pod stays in a crash loop (instances_ill_pod_test.go), while others reboot or are replaced. The healthy pods
//     lock.
//   - An fsync takes 2 to 4 s (instances_slow_disks_test.go) while pods join. All disks are slow only if the logs are
//     buffered, and otherwise the leader's is. The pods join. The old pods keep their strict locks, except for a slow
//     leader.
//   - A pod crashes or is cut off during an invitation (instances_changes_test.go). All pods become healthy, and none
//     goes on dialing a former pod.
//   - The remaining pods are killed just after a change of the voters. With StaysListed, the cluster resumes after a
//     complete handover.
//   - One disk stays failed, or a pod stays frozen beside a newcomer. The healthy pods lock, and the health is not ok
//     with too few voters.
//
// Two checks (check_service_test.go) apply to every run, also while one pod stays ill. Any other fault starts their time
// again. Each item says what fails a run, and then when:
//
//   - Healthy pods get no free lock for over 10 s. Most listed pods are healthy, and locks have worked for 5 s.
//     Otherwise, all listed pods must first have responded together for 12 s with a fresh list, and the time for a
//     bootstrap must have passed. That time is 65 s longer while instances may remember a pod that has left the list.
//   - The health is ok for over a minute. The instances that have run for a minute would allow more voters than the
//     cluster has.
//
// Each process also calls election.Cron, with jobs that fail and overrun. No runs may overlap, and only AtLeastOnce may
// repeat one. A run may be given up only for a later one, or by default for a founding. Each must succeed or be
// reported, if a cluster or an instance has known the job before and after it. One job has Drain, MaxAttempts and
// StartingDeadline. It must keep both limits, and may give up a run for them. Some jobs are still running when their
// process calls Shutdown, which no other process may take for a death.
//
// In TestInstancesWithAnOperatorOnCall (instances_operator_test.go), and in half of the seeds of TestInstances whose events
// overlap, an operator uses the dashboards of random pods. The operator moves keys, and requests runs for now, for missed
// times and for times that were not missed. Copies of a request go to several pods, up to 30 s late. Two faults are aimed at
// the claim of a request (instances_claim_faults_test.go). These checks (check_requests_test.go) apply:
//
//   - The number of a request starts at most one run in a cluster.
//   - A requested run overlaps no other run, and the tokens grow.
//   - Without AtLeastOnce, a planned time succeeds twice only if the job has shown it as MayHaveRun.
//   - Without faults, a job with brief scheduled runs skips none, and a key moves to another pod on request.
//
// A founding must keep the Remaining, LockDelay and MinHold of survivors, and free what they release.
//
// Processes also restart on outdated directories: after a founding in the gap, after another process, from an older
// copy, or after a reboot. Most runs have buffered logs, on a disk that loses unsynced writes.
// TestInstancesLoseUnsyncedWrites plays power losses, remounts and failed writebacks (instances_lost_writes_test.go),
// each followed by a quick restart. TestLastVoter shuts the only instance down before its successor is ready, while the
// list of either is behind. The cluster must survive.
//
// TestInstancesOnAFaultyNetwork plays four faults (instances_network_test.go), one in each run: a list that begins as
// loopback, a restart in a partition with a cached list, a long outage of the whole network, and new addresses for
// running pods. None may start a second cluster, or replace a cluster whose majority has survived.
//
// TestInstancesOnADeletedNode cuts a quorum off, and drops its pods from the list while they run
// (instances_deleted_node_test.go). The drop comes before, with or after the partition. The lookups of those pods work,
// fail or hang, at once or when a cache expires. No lock may have two holders, and the survivors must recover.
//
// TestInstancesChangeTheirCredentials plays each update (instances_auth_test.go) that turns a secret on, rotates it or
// turns it off, with a majority lost halfway. It also deploys wrong secrets, which must pass no probe and start no
// cluster.
//
// Half of the seeds of TestInstances run 1 to 12 pods under a model of the Deployment controller
// (instances_controller_test.go), with bad versions, undos, restarts and dead nodes. They check each pause of a
// singleton (instances_deployment_events_test.go), that runs are late and not skipped, and that good pods keep their
// locks. An update without Shutdown must keep the cluster if two or three pods end one at a time, also behind a DNS
// cache. Old pods crash repeatedly (instances_crash_loops_test.go) with the kubelet's backoff, with and without a volume
// and StaysListed. The goals for a bad version end once it has replaced so many pods that the quorum needs it. These
// events do not overlap, except for one restart during a crash loop or beside a dead node, and a node that dies during
// an update. TestStaysListedOnTheListOfCompose shows that the checks find the second cluster that results from a wrong
// StaysListed.
//
// With Join, all this holds under every list. Without it, a founding from a wrong list suspends the safety checks until
// there is one cluster again. An audit (instances_evidence_test.go) then fails the run if an instance could have known
// of the other cluster.
//
// # Spreads
//
// All instances and their remote clients call election.Spread (spread_test.go) with about 16 keys. So do the replicas
// and Go clients in some seeds of TestSimulation and TestRealReplicas. The list of keys changes now and then. Some
// functions fail, and some go on working for up to an election timeout after their term has ended.
//
// Each term is checked like any other hold, with the same exceptions. So a key never has two leaders, its tokens grow,
// and only a fault may cost it its lock.
//
// The balance is due (check_spread_test.go) once the members have stayed the same and locks have worked for a minute,
// the list is 35 s old, and no move was requested for 30 s. Exactly the listed keys must then run, and the members'
// numbers of keys may differ by at most one. A pod that stays ill may have any number. A key that has died with two
// processes, each time in its first minute, may be missing until its wait has ended. The numbers may be uneven until it
// has run for a minute.
//
// A run waits for the balance after its last fault, and a Deployment after each event. TestInstances, TestSimulation and
// TestRealReplicas wait for the whole minute. To save time, the other tests go on once the keys are balanced.
//
// TestInstancesWithTroubledKeys (instances_keys_events_test.go) runs 60 keys in a Deployment of three to six pods. There,
// a key fails only when an event says so. Each item has an event, and then what must hold (check_keys_test.go):
//
//   - A key kills each process that runs it, for ten minutes. It starts at most five times, and the statistics name it.
//     Nine tenths of the other keys run on average, and no process that survives loses a lock.
//   - A machine dies in the first minute of its keys. They pause no longer than a singleton would.
//   - All keys fail on one pod, which is old or has just joined. Within two minutes they work elsewhere, and the pod then
//     tries one key at a time. After its repair, it gets a key within five minutes, and then its share.
//   - All keys fail everywhere. None moves, and all work within 15 s of the end.
//   - Pods start, call election.Spread or pass their Health check 2 s apart, or they restart in turn. No pod runs more
//     than twice an even share.
//   - Only one pod passes its Health check again. It runs all keys within 20 s.
//
// TestInstancesWithChangingLoads (instances_loads_test.go) runs 96 keys, which report loads by Zipf's law with
// Term.Progress (spread_loads_test.go). Each report is off by up to 30 %. A run has two rounds. In each, a key gets ten
// times as busy, the loads are drawn anew, or most keys go idle. Meanwhile pods are scaled, updated, killed, cut off or
// frozen. These goals (check_loads_test.go) replace the even numbers of keys:
//
//   - After a calm minute, no pod runs more than twice an even share. No key is missing for 5 s, which a move never takes.
//   - Three minutes after the last fault or change of the loads, the busiest pod has at most 1.2 times the larger of the
//     average load and the heaviest key. Each round waits for that moment.
//
// All members get the same list, and reading it never fails. Only TestInstancesWithTroubledKeys has a Health check, and
// limits a pod's keys before the balance is due, how many keys move, or for how long they pause.
//
// # Bursts
//
//	QUORUMLOCK_SEED=random go test -run TestClusterRecoversFromABurst -count 20 ./tests/simulation
//
// Each replica has a simulated processor (processor_test.go), for which connections, frames and proposals wait. So the
// clients' retries make it slower. 150 clients overload five replicas from a cold start, while more clients connect, and
// while the leader dies. A run fails if a session is lost, or if the latency is not normal 5 s after the load. The
// clients' own CPU and the duration of an election are not simulated. The benchmark's job burst has both.
package simulation
