package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// resolveReplica returns the ID of the member that arg names. The tables show a member by its ID, its address or the
// name of its instance, while the dashboard takes only IDs.
func (t *tool) resolveReplica(ctx context.Context, arg string) (id string, err error) {
	// A longer number may be a name, since a container's random host name can consist of digits.
	if _, err := strconv.ParseUint(arg, 10, 32); err == nil {
		return arg, nil
	}
	if err := t.dashboardAPI.init(); err != nil {
		return "", err
	}
	var c api.Cluster
	if err := t.readMembers(ctx, &c); err != nil {
		return "", err
	}
	return findReplica(c, arg)
}

// findReplica returns the ID of the only member of c that has the given name.
func findReplica(c api.Cluster, name string) (id string, err error) {
	matches := make(map[string]uint64) // replica IDs by description, since both lists have most members
	for _, m := range slices.Concat(c.Members, c.Instances) {
		switch {
		case !isNamed(m, name):
		case m.Replica == 0:
			matches["the instance at "+m.Address] = 0
		default:
			matches[fmt.Sprintf("replica %d at %s", m.Replica, m.Address)] = m.Replica
		}
	}
	descriptions := slices.Sorted(maps.Keys(matches))
	_, numberErr := strconv.ParseUint(name, 10, 64)
	switch {
	case len(matches) == 0 && numberErr == nil: // the first release allowed IDs of any size
		return name, nil
	case len(matches) == 0:
		return "", fmt.Errorf("no member has the id, name or address %q: run \"quorumlock members\" to list them", truncate(name))
	case len(matches) > 1:
		return "", fmt.Errorf("%q is ambiguous: it names %s. Give the replica's id", truncate(name), truncate(strings.Join(descriptions, " and ")))
	case matches[descriptions[0]] == 0:
		return "", fmt.Errorf("instance %q hosts no replica: run \"quorumlock members\" to list the instances that do", truncate(name))
	}
	return strconv.FormatUint(matches[descriptions[0]], 10), nil
}

// isNamed reports whether name is the address, the instance name or the host name of m, as the tables print them.
func isNamed(m api.Member, name string) bool {
	host := strings.TrimSuffix(m.InstanceName, "@"+m.Address) // instances that share a host name have this suffix
	return slices.ContainsFunc([]string{m.Address, m.InstanceName, host}, func(known string) bool {
		return known != "" && api.Printable(known) == name
	})
}
