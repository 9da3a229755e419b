package app

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/typed"
)

var spacedEquals = regexp.MustCompile(`\s*=\s*`)

// splitEntries splits a list of addresses, with or without IDs, at commas and white space. It first removes any
// brackets around the list. The list was written by hand; package typed cleans up such text.
func splitEntries(list string) []string {
	return typed.List(spacedEquals.ReplaceAllString(typed.UnwrapList(list), "="))
}

// parseReplicas parses a list of id=address entries. Addresses keep their case, since the cluster stores them verbatim.
func parseReplicas(list string) (map[uint64]string, error) {
	all := make(map[uint64]string)
	for _, entry := range splitEntries(list) {
		id, address, _ := strings.Cut(entry, "=")
		address = typed.Value(address) // strips white space and quotes
		n, err := strconv.ParseUint(typed.Value(id), 10, 64)
		switch {
		case err != nil || address == "" || strings.Contains(address, "="):
			return nil, fmt.Errorf("%s is not an id=address pair, such as 1=app-1:7000", hostport.Quote(entry))
		case n == 0:
			return nil, fmt.Errorf("%.300q has the id 0: ids begin at 1, as in 1=app-0:7000,2=app-1:7000", entry)
		case all[n] != "":
			return nil, fmt.Errorf("replica %d is listed twice", n)
		}
		all[n] = address
	}
	return all, nil
}

// lookUpReplicaID returns the ID of the replica at address, or 0 if it is not listed. join is true if the replica is in
// addedLater, and so joins an existing cluster instead of bootstrapping one.
func lookUpReplicaID(initialMembers, addedLater map[uint64]string, address, dir string) (id uint64, join bool) {
	find := func(same func(a, b string) bool) (uint64, bool) {
		if id := idAtAddress(addedLater, address, same); id != 0 {
			return id, true
		}
		return idAtAddress(initialMembers, address, same), false
	}
	id, join = find(hostport.Same)
	// Earlier releases compared addresses more strictly. If dir holds the replica that a stricter comparison selects,
	// return the result of that comparison, so that neither id nor join changes after an upgrade.
	for _, same := range []func(a, b string) bool{func(a, b string) bool { return a == b }, strings.EqualFold} {
		if former, formerJoin := find(same); former != 0 && (former != id || formerJoin != join) && replicaIDInDir(dir) == former {
			return former, formerJoin
		}
	}
	return id, join
}

// idAtAddress returns the highest, and so the newest, replica ID at address, or 0 if there is none.
func idAtAddress(replicas map[uint64]string, address string, same func(a, b string) bool) (id uint64) {
	for n, a := range replicas {
		if same(a, address) {
			id = max(id, n)
		}
	}
	return id
}
