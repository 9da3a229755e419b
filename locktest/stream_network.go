package locktest

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A streamNetwork connects instances. It cuts connections between hosts, and not messages between replicas: instances also
// talk without a replica, and their replica IDs change.
type streamNetwork struct {
	net *simnet.Network

	mu    sync.Mutex
	hosts map[uint64]*simnet.Host
	cuts  []cut    // they also apply to hosts that are attached later
	undo  []func() // ends the cuts in net
}

// A cut reports whether it blocks the traffic from one host to another.
type cut func(from, to uint64) bool

func newStreamNetwork() *streamNetwork {
	return &streamNetwork{net: simnet.New(simnet.Config{}), hosts: make(map[uint64]*simnet.Host)}
}

func (n *streamNetwork) attach(id uint64) *simnet.Host {
	h := n.net.NewHost("")
	n.update(func() { n.hosts[id] = h })
	return h
}

func addressOf(h *simnet.Host) string { return netip.AddrPortFrom(h.IP(), 7000).String() }

func (n *streamNetwork) address(id uint64) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return addressOf(n.hosts[id])
}

// hostAt returns the ID of the host with the given address, or 0.
func (n *streamNetwork) hostAt(address string) uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, h := range n.hosts {
		if addressOf(h) == address {
			return id
		}
	}
	return 0
}

func (n *streamNetwork) partition(side map[uint64]int) {
	n.update(func() { n.cuts = []cut{func(a, b uint64) bool { return side[a] != side[b] }} })
}

func (n *streamNetwork) isolate(id uint64) {
	n.update(func() { n.cuts = append(n.cuts, func(a, b uint64) bool { return a == id || b == id }) })
}

func (n *streamNetwork) cutOneWay(from, to uint64) {
	n.update(func() { n.cuts = append(n.cuts, func(a, b uint64) bool { return a == from && b == to }) })
}

// update calls change with n.mu held, and applies the cuts. It ends the former ones last, so that nothing slips through.
func (n *streamNetwork) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	former := n.undo
	n.undo = nil
	for a, from := range n.hosts {
		for b, to := range n.hosts {
			if a != b && slices.ContainsFunc(n.cuts, func(blocks cut) bool { return blocks(a, b) }) {
				n.undo = append(n.undo, n.net.Cut(from, to))
			}
		}
	}
	for _, undo := range former {
		undo()
	}
}
