// Package locktest runs a whole cluster inside one test, on simulated hardware with fault injection. Use it to test how
// your own code behaves when a leader dies, the network is partitioned or a disk fails.
//
//	func TestPayoutsSurviveTheLeader(t *testing.T) {
//		c := locktest.New(t, locktest.Config{})
//		go payouts.Run(ctx, c.Node(1))
//		if _, err := c.KillLeader(ctx); err != nil {
//			t.Fatal(err)
//		}
//		...
//	}
//
// A partition with the holder in the minority:
//
//	c := locktest.New(t, locktest.Config{}) // five replicas; closed when the test ends
//	hold, err := c.Node(1).Acquire(t.Context(), "payouts")
//	...
//	c.Partition([]uint64{1, 2}, []uint64{3, 4, 5})
//	next, err := c.Node(3).Acquire(t.Context(), "payouts")
//	...
//	if hold.Err() == nil || next.Token() <= hold.Token() {
//		t.Error("two holders")
//	}
//
// A process without a replica (package remote), whose link breaks:
//
//	client, err := c.Client(t.Context(), quorumlock.Options{})
//	go payouts.Run(ctx, client.Node)
//	client.Cut()
//	...
//	client.Heal()
//
// # Instances
//
// Config.Instances runs the recommended deployment, identical instances with quorumlock.Options.Discover. Add and Remove
// change their number, Voters says which of them vote, and all faults apply. A lost majority:
//
//	c, ctx := locktest.New(t, locktest.Config{Instances: 3}), t.Context()
//	hold, err := c.Node(1).Acquire(ctx, "import")
//	...
//	require.NoError(t, c.Crash(2, 3))
//	require.NoError(t, c.Remove(ctx, 2, 3)) // no new cluster starts until they are removed
//	<-hold.Done()
//
// Discovery is the production code. Its intervals follow the election timeout, so a cluster starts in about a second, and one
// that replaces another grants nothing for SessionTTL, and at least 3 s. With an ElectionTimeout of a second and a
// SessionTTL of 10 s, these times are those of production, including the wait of 65 s for lost voters that have left the list.
// Only the first cluster skips its grace period, since no lease can exist yet.
//
// The list of Discover is always current. An instance keeps its log in a temporary directory, which Crash removes.
// Partition, Isolate, CutOneWay and Pause stall all its connections, as with TCP. Drop, Duplicate and Delay affect only the
// messages between hosted replicas.
//
// # Simulated time
//
// A cluster also runs in a testing/synctest bubble, where timeouts and leases take no real time, and a busy machine expires
// no session. Create and use it within one bubble.
//
// The replicas still exchange every heartbeat, so simulated time costs CPU time. Such tests may run in parallel. While
// one runs, no logger gets the Raft engine's debug lines.
//
// # Faults
//
//   - The network: Partition, Isolate, CutOneWay, Drop, Duplicate, Delay and Heal.
//   - The replicas: Pause, Resume, Crash (a power loss that discards unsynced data), Restart and KillLeader.
//   - The disk: SlowDisk and FailDisk.
//   - The clock: MoveClock and ClockRate.
//   - A client and its link (its connection to a replica): see Client. The network faults apply only between replicas.
//
// A cluster of replicas starts in about 0.2 s.
//
// # What is real
//
// Everything except the hardware is real. Node returns the production *quorumlock.Node, with the same engine, protocol
// and log format. Outside a bubble, time is real too. The default timeouts are shorter than in production, so a lease
// expires after three seconds. Detection of CPU starvation is disabled, so a loaded test machine does not trigger a
// leadership transfer.
//
// # What is simulated
//
//   - The network. Connections are in-memory pipes. Faults affect whole messages between replicas, as in a datagram
//     network. Replicas tolerate lost messages, which TCP would retransmit.
//   - The disk that holds the log: the terms, votes and entries on which all guarantees depend. It is in memory, and
//     only synced data survives a Crash. The directory's identity file, the peer records and snapshots (first taken after
//     100,000 entries) are in a temporary directory and survive a Crash, synced or not.
//   - The clock for a holder's local lease. MoveClock advances it, and ClockRate speeds it up, slows it down or stops
//     it.
//
// # Limitations
//
// The replicas share the test's process, so a fault cannot stop your own goroutines. Pause stops a replica's messages
// and writes, while its timers and your code keep running. Crash closes a replica's Node, whereas in production your
// code would die with it. A failed disk stops the replica, not the process: see FailDisk.
package locktest
