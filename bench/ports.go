package main

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// freeAddresses finds loopback addresses at which nobody listens.
func freeAddresses(n int) ([]string, error) {
	members, err := initialMembers(n)
	return slices.Collect(maps.Values(members)), err
}

// initialMembers gives replicas 1 to n an address each. The ports stay claimed until this
// process ends: systems start concurrently, and a member that was killed wants its own back.
func initialMembers(n int) (map[uint64]string, error) { return ports.Members(n) }
