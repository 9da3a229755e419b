// Package locktest runs a whole cluster inside one test, on simulated hardware that the
// test can break. Use it to test how your own code behaves when a leader dies, the network
// is partitioned or a disk fails.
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
// # Faults
//
//   - The network: Partition, Isolate, CutOneWay, Drop, Duplicate, Delay and Heal.
//   - The replicas: Pause, Resume, Crash (a power loss: what was not synced is gone),
//     Restart and KillLeader.
//   - The disk: SlowDisk and FailDisk.
//   - The clock: MoveClock and ClockRate.
//   - A client and its link: see Client. The faults of the network are between replicas alone.
//
// A cluster starts in about 0.2 s.
//
// # What is real
//
// Everything except the hardware is real. Node returns the *quorumlock.Node of production,
// with the same engine, protocol and log format. Time is real too. The default timeouts are
// shorter than in production, so a lease ends after three seconds. No node counts as starved
// of CPU, so a loaded test machine moves no leader by itself.
//
// # What is simulated
//
//   - The network. Connections are pipes in memory. Faults affect whole messages between
//     replicas, as in a datagram network. Replicas tolerate lost messages, which TCP would
//     repeat.
//   - The disk with the log: the terms, votes and entries on which every promise rests. It
//     is in memory, and only synced data survives a Crash. The marker of the directory, the
//     records of peers, and snapshots, which begin after 100,000 entries, are in a
//     temporary directory and survive a Crash, synced or not.
//   - The clock for a holder's own lease. MoveClock sets it ahead, and ClockRate makes it
//     faster, slower or stand still.
//
// # What is not
//
// The replicas share the process of the test, so a fault cannot stop your own goroutines.
// Pause stops a replica's messages and writes, while its timers and your code continue.
// Crash closes a replica's Node, where in production your code would die with it. A failed
// disk ends the replica and not the process: see FailDisk.
package locktest
