package app

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// FromEnv builds a node's options from environment variables. getenv is usually os.Getenv. Identical instances need this one:
//
//	QUORUMLOCK_DISCOVER  a name that has the addresses of all instances, and a port, for [quorumlock.DNS]: app-peers:7000
//
// Instances with fixed addresses can list those instead, as in 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000. Each entry of
// such a list is one instance. Give every instance the same list, and read [how to change it] before you do so.
//
// In Kubernetes, also set QUORUMLOCK_STAYS_LISTED=true for Options.StaysListed. It applies only if QUORUMLOCK_DISCOVER
// is one name. With a fixed list it is ignored, with a warning.
//
// Unless all addresses are on loopback, the peers need one of the first two variables, or certificates. Neither variable
// may be empty if it is set:
//
//	QUORUMLOCK_SECRET           Options.Secrets: one secret, or during a rotation two, separated by a comma
//	QUORUMLOCK_SECRET_FILE      the path of a file with the same contents, which is read once
//	QUORUMLOCK_ALLOW_PLAINTEXT  true to accept peers without credentials: Options.AllowPlaintext
//
// Replicas with stable addresses and disks use the following instead of QUORUMLOCK_DISCOVER.
// All have the same values, except for their own address. Apart from QUORUMLOCK_PEERS, these are optional with
// QUORUMLOCK_DISCOVER:
//
//	QUORUMLOCK_PEERS     Options.Peers, the addresses of all five replicas: app-1:7000,app-2:7000,app-3:7000,...
//	QUORUMLOCK_ADDRESS   this replica's entry in that list, which the others dial: app-2:7000
//	QUORUMLOCK_DIR       Options.Dir
//	QUORUMLOCK_JOIN      true once the cluster exists: Options.Join, so that empty directories never bootstrap a second one
//	QUORUMLOCK_RESTORE   Options.Restore, the path of a backup from which to bootstrap. A replica that joins ignores it
//	QUORUMLOCK_TLS_CERT, QUORUMLOCK_TLS_KEY, QUORUMLOCK_TLS_CA   the files of Options.TLS: all three, or none
//	QUORUMLOCK_LISTEN, QUORUMLOCK_ZONE, QUORUMLOCK_HOST, QUORUMLOCK_CLUSTER, QUORUMLOCK_OWNER   the options of the same names
//
// In a list of addresses, entries are separated by commas or white space. A list may be enclosed in brackets, as
// JSON and Helm print it. Addresses are compared as in Open, ignoring case, a trailing dot and the notation of an IP
// address.
//
// White space and quotes around a value are dropped, and a path may begin with ~/. There are two exceptions, so that an
// existing replica always finds its data: QUORUMLOCK_HOST and QUORUMLOCK_CLUSTER keep their quotes, and QUORUMLOCK_DIR
// is taken literally if a non-empty directory has exactly that name. Both cases log a warning to slog.Default, as does
// an unknown QUORUMLOCK_ variable in the process's environment. Warnings never contain values. The prefix QUORUMLOCK_ is
// reserved: a later release may read any such variable, so do not use the prefix for variables of your own.
//
// To manage the members manually, set these lists instead of QUORUMLOCK_PEERS. Here QUORUMLOCK_JOIN has a second form,
// a list instead of a boolean. Either list overrides QUORUMLOCK_PEERS, with a warning:
//
//	QUORUMLOCK_MEMBERS   the initial members, never changed again: 1=app-1:7000,2=app-2:7000,3=app-3:7000,...
//	QUORUMLOCK_JOIN      replicas that were added later, including replacements for lost ones: 6=app-2:7000
//
// The replica's ID is then looked up in these lists by QUORUMLOCK_ADDRESS. After every replica has become ready at
// least once, you may copy the initial members into the QUORUMLOCK_JOIN list as well. A replica in both lists joins
// instead of bootstrapping. So none of them bootstraps a second cluster, even if it loses its directory: see [manual
// membership].
//
// For development, set only QUORUMLOCK_DEV=1 (or true, yes, on) to get [quorumlock.Dev]. That logs a warning, as does a
// list that names only this replica, because each such process is a separate cluster with its own locks. Development
// mode is therefore never the default: it is an error if no variable is set. Errors match quorumlock.ErrOptions.
//
// [how to change it]: https://github.com/quorumlock/quorumlock/blob/main/docs/DISCOVERY.md#a-fixed-list
// [manual membership]: https://github.com/quorumlock/quorumlock/blob/main/docs/PEERS.md#manual-membership
func FromEnv(getenv func(string) string) (quorumlock.Options, error) {
	warnUnknownVariables(os.Environ(), getenv)
	env := environment(getenv)
	o, err := env.options()
	if err == nil {
		o.TLS, err = env.tlsFiles()
	}
	if err == nil {
		err = env.setSecrets(&o)
	}
	if err != nil {
		return quorumlock.Options{}, fmt.Errorf("%w: %w", quorumlock.ErrOptions, err)
	}
	return o, nil
}

const prefix = "QUORUMLOCK_"

// An environment looks up variables. Its methods take their names without the prefix. They clean up the values with
// package typed, which parses text that a person has typed or pasted.
type environment func(string) string

// literal returns a variable's value with surrounding white space removed and quotes kept.
func (env environment) literal(name string) string { return strings.TrimSpace(env(prefix + name)) }

// value returns a variable's value without surrounding white space and quotes.
func (env environment) value(name string) string { return typed.Value(env.literal(name)) }

// boundName returns a host or cluster name, to which a replica's directory is bound. It keeps any quotes, since
// removing them would change the name, so an existing replica would fail to open or be rejected by its peers.
func (env environment) boundName(name string) string {
	if env.literal(name) != env.value(name) {
		warn("quorumlock: the quotes in " + prefix + name + " are part of the name: remove them, unless a replica has already run with them")
	}
	return env.literal(name)
}

// options returns all options except those for authentication.
func (env environment) options() (o quorumlock.Options, err error) {
	address := typed.Address(env.literal("ADDRESS")) // like value, but also drops a stray comma
	discover := typed.Address(env.literal("DISCOVER"))
	if dev := env.value("DEV"); dev != "" {
		switch on, err := typed.Bool(dev); {
		case err != nil:
			return o, fmt.Errorf("QUORUMLOCK_DEV: %w", err)
		case on && address != "":
			return o, errors.New("QUORUMLOCK_DEV and QUORUMLOCK_ADDRESS are both set: a replica cannot be both standalone and part of a cluster")
		case on && discover != "":
			return o, errors.New("QUORUMLOCK_DEV and QUORUMLOCK_DISCOVER are both set: a process cannot be both standalone and part of a cluster")
		case on:
			warnSingleReplica("QUORUMLOCK_DEV is set")
			o = quorumlock.Dev()
			door.Overrides(&o).Warned.ClusterOfOne = true
			return o, nil
		}
	}
	o = quorumlock.Options{
		Listen: typed.Address(env.literal("LISTEN")), Zone: env.value("ZONE"), Owner: env.value("OWNER"),
		Host: env.boundName("HOST"), Cluster: env.boundName("CLUSTER"),
	}
	if discover != "" {
		err = env.setDiscover(&o, discover, address)
		return o, err
	}
	if address == "" {
		return o, errors.New("neither QUORUMLOCK_DISCOVER nor QUORUMLOCK_ADDRESS is set: set QUORUMLOCK_DISCOVER for identical instances, " +
			"to a DNS name or a list of addresses, or QUORUMLOCK_DEV=1 to try one process. See docs/FIRST-HOUR.md. " +
			"Replicas with persistent disks set QUORUMLOCK_ADDRESS, QUORUMLOCK_PEERS and QUORUMLOCK_DIR instead")
	}
	if o.Dir, err = env.directory(); err != nil {
		return o, err
	}
	if join, boolErr := typed.Bool(env.value("JOIN")); env.hasEntries("MEMBERS") || env.hasEntries("JOIN") && boolErr != nil {
		err = env.setMembers(&o, address)
	} else {
		o.Join, err = join, env.setPeers(&o, address)
	}
	if err == nil && !o.Join { // all replicas share the variables, and Open rejects Restore with Join
		o.Restore, err = env.path("RESTORE")
	}
	return o, err
}

// setDiscover sets the options of an instance. discover is the value of QUORUMLOCK_DISCOVER.
func (env environment) setDiscover(o *quorumlock.Options, discover, address string) (err error) {
	if o.Discover, err = parseDiscover(discover, address); err != nil {
		return err
	}
	for _, other := range []string{"PEERS", "MEMBERS"} {
		if on, boolErr := typed.Bool(env.value(other)); env.hasEntries(other) && (on || boolErr != nil) {
			return fmt.Errorf("QUORUMLOCK_DISCOVER and %s%s are both set: the instances choose their replicas themselves, so remove one of the two", prefix, other)
		}
	}
	if env.hasEntries("JOIN") {
		if o.Join, err = typed.Bool(env.value("JOIN")); err != nil {
			return fmt.Errorf("QUORUMLOCK_JOIN must be a boolean beside QUORUMLOCK_DISCOVER: %w", err)
		}
	}
	if value := env.value("STAYS_LISTED"); value != "" {
		if o.StaysListed, err = typed.Bool(value); err != nil {
			return fmt.Errorf("QUORUMLOCK_STAYS_LISTED: %w", err)
		}
	}
	if o.StaysListed && len(discoverEntries(discover)) > 1 { // not an error, which would stop every instance that restarts
		warn("quorumlock: QUORUMLOCK_STAYS_LISTED is ignored with a fixed list, because an instance that was taken out of the list " +
			"could resume a replaced cluster: remove the variable")
		o.StaysListed = false
	}
	o.Address = address
	if o.Dir, err = env.path("DIR"); err == nil && !o.Join { // as with Peers, the file may be gone by then
		o.Restore, err = env.path("RESTORE")
	}
	return err
}

// hasEntries reports whether a list variable has at least one entry.
func (env environment) hasEntries(name string) bool { return len(splitEntries(env.literal(name))) > 0 }

// setPeers sets Peers and Address. Open checks the form of the addresses.
func (env environment) setPeers(o *quorumlock.Options, address string) error {
	o.Peers = splitEntries(env.literal("PEERS"))
	if len(o.Peers) == 0 {
		return errors.New("QUORUMLOCK_PEERS is not set: set it to the addresses of all replicas, as in app-1:7000,app-2:7000,... " +
			"To manage the members by hand, set QUORUMLOCK_MEMBERS instead")
	}
	for _, entry := range o.Peers {
		if strings.Contains(entry, "=") {
			return fmt.Errorf("QUORUMLOCK_PEERS: %s is not an address such as app-1:7000: leave out the ids, which are assigned automatically", hostport.Quote(entry))
		}
		if hostport.Same(entry, address) {
			o.Address = entry
		}
	}
	if o.Address == "" {
		return fmt.Errorf("%w. Addresses are host:port, without a scheme, separated by commas or white space", env.unlistedAddressError(address, o.Peers))
	}
	if len(o.Peers) == 1 {
		warnSingleReplica("QUORUMLOCK_PEERS names only this replica")
	}
	return nil
}

// warnSingleReplica warns that the process forms a cluster of one.
func warnSingleReplica(cause string) {
	warn("quorumlock: " + cause + ": each process that is started like this is a cluster of one, with locks of its own")
}

// unlistedAddressError explains why address matches none of the peers. It reports a malformed address first, since that
// may be the entry that was meant to match.
func (env environment) unlistedAddressError(address string, peers []string) (err error) {
	fail := func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }
	hostport.Check(fail, "QUORUMLOCK_ADDRESS", address)
	const messagePrefix = "QUORUMLOCK_PEERS has" // followed by the quoted entry
	for _, entry := range peers {
		hostport.Check(fail, messagePrefix, entry)
	}
	fail("QUORUMLOCK_ADDRESS %q is not in QUORUMLOCK_PEERS, %q: the list has all replicas, this one included", address, env.literal("PEERS"))
	return err
}

// setMembers sets the ID and address of a replica in a manually managed cluster, and whether it bootstraps or joins.
func (env environment) setMembers(o *quorumlock.Options, address string) error {
	if env.hasEntries("PEERS") { // only a warning: earlier releases ignored it, and their replicas must still start
		warn("quorumlock: QUORUMLOCK_PEERS is ignored, because QUORUMLOCK_MEMBERS or QUORUMLOCK_JOIN lists replicas: " +
			"remove those lists, so that a replica that loses its disk rejoins automatically")
	}
	members, err := parseReplicas(env.literal("MEMBERS"))
	if err != nil {
		if !strings.Contains(env.literal("MEMBERS"), "=") {
			err = fmt.Errorf("%w. A list without ids belongs in QUORUMLOCK_PEERS", err)
		}
		return fmt.Errorf("QUORUMLOCK_MEMBERS: %w", err)
	}
	addedLater, err := parseReplicas(env.literal("JOIN"))
	if err != nil {
		return fmt.Errorf("QUORUMLOCK_JOIN: %w", err)
	}
	// If the address matches several entries, the ID that is stored in Dir may decide between them.
	switch o.ReplicaID, o.Join = lookUpReplicaID(members, addedLater, address, o.Dir); {
	case o.ReplicaID == 0:
		return fmt.Errorf("QUORUMLOCK_ADDRESS %s is neither in QUORUMLOCK_MEMBERS, %q, nor in QUORUMLOCK_JOIN, %q: a replica that was added "+
			"later needs its id there. Addresses are host:port, without a scheme", hostport.Quote(address), env.literal("MEMBERS"), env.literal("JOIN"))
	case o.Join:
		o.Address, o.Contacts = addedLater[o.ReplicaID], members // the replicas that receive its join request
		// Omit the initial members whose address a joined replica has taken over.
		maps.DeleteFunc(o.Contacts, func(_ uint64, addr string) bool { return idAtAddress(addedLater, addr, hostport.Same) != 0 })
	default:
		o.Address, o.Members = members[o.ReplicaID], members
		if len(members) == 1 && len(addedLater) == 0 {
			warnSingleReplica("QUORUMLOCK_MEMBERS names only this replica")
		}
	}
	return nil
}

// directory returns Options.Dir. Earlier releases took quotes and ~ literally, so a replica's data may be stored under
// the literal name. In any other directory the replica would start empty, and could bootstrap a second cluster.
func (env environment) directory() (string, error) {
	literal := env.literal("DIR")
	expanded, err := env.path("DIR")
	if expanded != literal && mayHoldData(literal) {
		if err == nil && replicaIDInDir(expanded) != 0 {
			return "", fmt.Errorf("QUORUMLOCK_DIR is ambiguous: both %q, its literal reading, and %q hold data: "+
				"set it to the absolute path of the one that the replica last ran in", literal, expanded)
		}
		warn("quorumlock: QUORUMLOCK_DIR is taken literally, without removing quotes or expanding ~ or $VAR, because a directory of that name holds data: " +
			"set it to the absolute path of that directory")
		return literal, nil
	}
	if err == nil && expanded == "" {
		err = errors.New("QUORUMLOCK_DIR is not set: a replica keeps its log there, and needs it again after a restart")
	}
	return expanded, err
}

// path returns the expanded file path in a variable, or "" if the variable is not set.
func (env environment) path(name string) (string, error) {
	path, err := expandPath(env.value(name))
	if err != nil {
		return "", fmt.Errorf("%s%s: %w", prefix, name, err) // without the value, which may be a key or a secret
	}
	return path, nil
}

// tlsFiles returns Options.TLS.
func (env environment) tlsFiles() (*quorumlock.TLSFiles, error) {
	var paths, missing []string
	for _, name := range []string{"TLS_CERT", "TLS_KEY", "TLS_CA"} {
		path, err := env.path(name)
		if err != nil {
			return nil, err
		}
		if paths = append(paths, path); path == "" {
			missing = append(missing, prefix+name)
		}
	}
	switch len(missing) {
	case 0:
		return &quorumlock.TLSFiles{Cert: paths[0], Key: paths[1], CA: paths[2]}, nil
	case len(paths):
		return nil, nil
	}
	return nil, fmt.Errorf("TLS needs a certificate, its key and the authorities: set %s too, or no QUORUMLOCK_TLS_ variable at all",
		strings.Join(missing, " and "))
}
