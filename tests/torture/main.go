// Command torture hurts seven processes that lock through each other, for as long as it
// is told, and holds all that their callers saw against what is promised.
//
//	go run ./tests/torture               half a minute
//	go run ./tests/torture -for 30m      longer
//	go run ./tests/torture -faults stop  one kind of harm only
//	go run ./tests/torture -seed 7       the same faults in the same order
//	go run ./tests/torture -groups 3     the names are spread over three Raft groups
//	go run ./tests/torture -wipe         disks are lost and the list changes too
//	go run ./tests/torture -replacements 300
//	go run ./tests/torture -instances 30 -for 30m
//
// With -wipe or -replacements the replicas have Options.Peers, so their ids change, and a worker's number is only
// its place. -replacements loses one disk after the other, each once the last has healed, and does no other harm.
// A cluster that is founded from Peers grants nothing for 10 s, so these runs begin later.
//
// The fault resize, which needs -wipe, shortens Peers to three addresses and lengthens it to five again. Each half is
// a rolling restart, before or after two processes stop or start on empty directories. Some restarts lose the disk
// too, if the quorum survives that. After each half the voters must be exactly the listed addresses.
//
// With -instances the workers are so many identical instances with Options.Discover, on the loopback, and have faults
// of their own: see instance_faults.go. They also claim planned runs, and do not call the lock service. With
// -replacements, one voter after the other is replaced by an instance at a new address.
//
// Otherwise each worker is a process of its own. Five have a replica, and two are clients without one, over package
// remote. Each also calls the lock service as a program in another language would. As root on
// Linux each also has a network namespace and a small disk of its own, so that packets
// can be lost, late or cut off in one direction, and a disk can be full; they have no
// name and are gone with the processes. Elsewhere all share the loopback, and what is
// left is to kill, stop and restart processes, and what a process can do to itself: on
// Linux an fsync that fails, and on amd64 clocks that go at another rate.
//
// A seed gives the same faults in the same order, for as long. Who leads and is hit, and
// what the processes do meanwhile, depends on the machine: it repeats the harm and not
// the run.
//
// It ends with a table, and with status 0 only if nothing that is promised was broken.
//
// Where to read: client.go and service_claim.go are what is done with locks,
// history.go and models.go how that is judged, nemesis.go, harm.go, starve.go, wipe.go and resize.go what
// goes wrong, store.go what the token is for.
package main

import "os"

func main() { os.Exit(Main()) }
