package members

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A risk is a configuration problem that does no harm yet but should be fixed.
type risk struct{ topic, message string }

// risks returns the configuration risks that this replica can detect.
func (m *Monitor) risks(o raft.Observation) (all []risk) {
	peerListMismatch, _ := m.peerListMismatch.Load().(string) // a warning if the members' addresses differ from Options.Peers
	for _, r := range []risk{{"zones", zoneRisk(o.Voters, o.Zones)}, {"election timeouts", m.electionRisk(o.ElectionTimeouts)}, {"addresses", m.addressRisk(o.Addresses)}, {"peers", peerListMismatch}} {
		if r.message != "" {
			all = append(all, r)
		}
	}
	return all
}

// electionRisk returns a warning that lists the replicas whose election timeout differs from this replica's, or "".
func (m *Monitor) electionRisk(others map[uint64]time.Duration) string {
	own := m.ElectionTimeout
	differ := slices.DeleteFunc(slices.Sorted(maps.Keys(others)), func(id uint64) bool { return others[id] == own })
	if len(differ) == 0 {
		return ""
	}
	text := ""
	for _, id := range differ {
		text += fmt.Sprintf(", %v on replica %d", others[id], id)
	}
	return fmt.Sprintf("ElectionTimeout is %v on replica %d%s: it must be equal on all, or elections are slow and sessions may expire",
		own, m.ReplicaID(), text)
}

// addressRisk returns a warning if exactly one of this replica and a peer has a loopback address, which other machines
// cannot dial. Otherwise it returns "".
func (m *Monitor) addressRisk(addresses map[uint64]string) string {
	own := m.address
	for _, id := range slices.Sorted(maps.Keys(addresses)) {
		other := cmp.Or(addresses[id], own)
		if id == m.ReplicaID() || hostport.IsLoopback(own) == hostport.IsLoopback(other) {
			continue
		}
		loopback := own
		if hostport.IsLoopback(other) {
			loopback = other
		}
		return fmt.Sprintf("replica %d is at %q and replica %d at %q: %q can be dialed only from its own machine",
			m.ReplicaID(), own, id, other, loopback)
	}
	return ""
}

// zoneRisk returns a warning if the loss of a single zone (failure domain) would leave no quorum, or "". A voter that
// advertises no zone counts as a zone of its own.
func zoneRisk(voters, zoneOf map[uint64]string) string {
	if len(voters) < 3 {
		return "" // with so few voters, no placement avoids the risk
	}
	zones := make(map[string]int)
	for id := range voters {
		if zone := zoneOf[id]; zone != "" {
			zones[zone]++
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		votes := zones[zone]
		if !isQuorum(len(voters)-votes, len(voters)) {
			return fmt.Sprintf("zone %q has %d of %d votes: losing it loses quorum", zone, votes, len(voters))
		}
	}
	return ""
}
