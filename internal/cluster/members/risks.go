package members

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/replica"
)

// A risk is what does not hurt yet, and should be mended.
type risk struct{ about, what string }

// risks are those that this replica sees.
func (mon *Monitor) risks(voters map[uint64]string) (all []risk) {
	listRisk, _ := mon.listRisk.Load().(string)
	for _, r := range []risk{{"zones", mon.zoneRisk(voters)}, {"election timeouts", mon.electionRisk()}, {"addresses", mon.addressRisk()}, {"peers", listRisk}} {
		if r.what != "" {
			all = append(all, r)
		}
	}
	return all
}

// electionRisk says which replicas have another election timeout than this one, or "".
func (mon *Monitor) electionRisk() string {
	own, others := mon.ElectionTimeout, mon.local.Host().Elections()
	differ := slices.DeleteFunc(slices.Sorted(maps.Keys(others)), func(id uint64) bool { return others[id] == own })
	if len(differ) == 0 {
		return ""
	}
	text := ""
	for _, id := range differ {
		text += fmt.Sprintf(", %v on replica %d", others[id], id)
	}
	return fmt.Sprintf("ElectionTimeout is %v on replica %d%s: it must be equal on all, or elections are slow and sessions may expire",
		own, mon.ReplicaID(), text)
}

// addressRisk says that this replica's address, or that of another, cannot be dialled from
// where the other one is, or "".
func (mon *Monitor) addressRisk() string {
	own, places := mon.address, mon.local.Host().Places()
	for _, id := range slices.Sorted(maps.Keys(places)) {
		other := cmp.Or(places[id], own)
		if id == mon.ReplicaID() || replica.Loopback(own) == replica.Loopback(other) {
			continue
		}
		alone := own
		if replica.Loopback(other) {
			alone = other
		}
		return fmt.Sprintf("replica %d is at %q and replica %d at %q: %q can be dialled on its own machine only",
			mon.ReplicaID(), own, id, other, alone)
	}
	return ""
}

// zoneRisk says which zone's loss would take the majority of the voters, or "". Who says
// no zone is in one of its own.
func (mon *Monitor) zoneRisk(voters map[uint64]string) string {
	if len(voters) < 3 {
		return "" // any arrangement of so few has that
	}
	zones := make(map[string]int)
	for id := range voters {
		if zone := mon.local.Host().Zone(id); zone != "" {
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
