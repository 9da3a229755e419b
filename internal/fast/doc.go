// Package fast is the fast tier, which grants names from the memory of one replica.
//
// Its names are partitioned into slots. The owner of a slot holds the slot's strict lock, and runs a state
// and a server over a log in memory (slot.go). Whoever uses the slot is a client of that server. A Tier has a
// process's clients of slots. An Owner is the Tier of a replica: it also owns slots, and moves them to other
// replicas (handover.go). The argument is in docs/design/fast-tier.md.
package fast
