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

// entries splits a list of addresses, with or without ids.
func entries(list string) []string {
	return typed.List(spacedEquals.ReplaceAllString(typed.UnwrapList(list), "="))
}

// replicas reads a list of ids and addresses. The addresses keep their case, since a cluster has stored them as they are.
func replicas(list string) (map[uint64]string, error) {
	all := make(map[uint64]string)
	for _, entry := range entries(list) {
		id, address, _ := strings.Cut(entry, "=")
		address = typed.Value(address)
		n, err := strconv.ParseUint(typed.Value(id), 10, 64)
		switch {
		case err != nil || address == "" || strings.Contains(address, "="):
			return nil, fmt.Errorf("%q is no id and address, such as 1=app-1:7000", entry)
		case n == 0:
			return nil, fmt.Errorf("%q has the id 0: ids begin at 1, as in 1=app-0:7000,2=app-1:7000", entry)
		case all[n] != "":
			return nil, fmt.Errorf("replica %d is there twice", n)
		}
		all[n] = address
	}
	return all, nil
}

// identify returns the id of the replica at an address, or 0, and whether it is one that joined.
func identify(members, joined map[uint64]string, address, dir string) (id uint64, join bool) {
	find := func(same func(a, b string) bool) (uint64, bool) {
		if id := at(joined, address, same); id != 0 {
			return id, true
		}
		return at(members, address, same), false
	}
	id, join = find(hostport.Same)
	// Earlier releases matched fewer spellings. A replica that one of them started stays what it is.
	for _, same := range []func(a, b string) bool{func(a, b string) bool { return a == b }, strings.EqualFold} {
		if former, formerJoin := find(same); former != 0 && (former != id || formerJoin != join) && replicaIn(dir) == former {
			return former, formerJoin
		}
	}
	return id, join
}

// at returns who is at an address: the last to come there, or 0.
func at(replicas map[uint64]string, address string, same func(a, b string) bool) (id uint64) {
	for n, a := range replicas {
		if same(a, address) {
			id = max(id, n)
		}
	}
	return id
}
