package app

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strings"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// FromEnv returns the options of the replica that environment variables describe. getenv is os.Getenv, as a rule. All
// replicas have the same variables, but for their address:
//
//	QUORUMLOCK_PEERS     Options.Peers, the addresses of all five replicas: app-1:7000,app-2:7000,app-3:7000,...
//	QUORUMLOCK_ADDRESS   the one of them at which the others dial this replica: app-2:7000
//	QUORUMLOCK_DIR       Options.Dir
//	QUORUMLOCK_JOIN      true once the cluster exists: Options.Join, so that empty directories never bootstrap a second one
//	QUORUMLOCK_RESTORE   Options.Restore, the path of a backup from which to bootstrap. A replica that joins ignores it
//	QUORUMLOCK_TLS_CERT, QUORUMLOCK_TLS_KEY, QUORUMLOCK_TLS_CA   the files of Options.TLS: all three, or none
//	QUORUMLOCK_LISTEN, QUORUMLOCK_ZONE, QUORUMLOCK_HOST, QUORUMLOCK_CLUSTER, QUORUMLOCK_OWNER   the options of these names
//
// Commas or white space separate the entries of a list, which may stand in brackets, as JSON and Helm print it. Addresses
// match as they do for Open: in any case, with or without a trailing dot, and in any form of an IP address.
//
// White space and quotes around a value are dropped, and a path may begin with ~/. There are
// two exceptions, so that an existing replica always finds its data: QUORUMLOCK_HOST and QUORUMLOCK_CLUSTER keep their
// quotes, and QUORUMLOCK_DIR is taken literally if a directory of that very name is not empty. Both cause a warning on
// slog.Default, as does an unknown QUORUMLOCK_ variable in the process's environment. Warnings contain no values.
//
// To manage the members by hand, set these in place of QUORUMLOCK_PEERS. Either overrides it, with a warning:
//
//	QUORUMLOCK_MEMBERS   the initial members, never changed again: 1=app-1:7000,2=app-2:7000,3=app-3:7000,...
//	QUORUMLOCK_JOIN      replicas that were added later, also in the place of a lost one: 6=app-2:7000
//
// The lists then say which id QUORUMLOCK_ADDRESS has. Once all have been ready, QUORUMLOCK_JOIN may name the initial members
// too. Then none of them bootstraps a second cluster, whatever becomes of its directory: see docs/OPERATIONS.md, "the
// initial members".
//
// On a developer's machine, QUORUMLOCK_DEV=1 (or true, yes, on) in place of all these stands for [quorumlock.Dev]. That
// causes a warning, as does a list that names only this replica: each such process locks for itself. For the same reason it is an
// error if nothing is set. Errors match quorumlock.ErrOptions.
func FromEnv(getenv func(string) string) (quorumlock.Options, error) {
	warnOfUnknown(os.Environ(), getenv)
	env := environment(getenv)
	o, err := env.options()
	if err == nil {
		o.TLS, err = env.tlsFiles()
	}
	if err != nil {
		return quorumlock.Options{}, fmt.Errorf("%w: %w", quorumlock.ErrOptions, err)
	}
	return o, nil
}

const prefix = "QUORUMLOCK_"

// An environment looks up variables. Its methods take their names without the prefix.
type environment func(string) string

// literal returns a variable with its quotes.
func (env environment) literal(name string) string { return strings.TrimSpace(env(prefix + name)) }

func (env environment) value(name string) string { return typed.Value(env.literal(name)) }

// identity returns a name that a replica's directory is bound to. Without its quotes it would be another name, and an
// existing replica would no longer open, or be refused by its peers.
func (env environment) identity(name string) string {
	if env.literal(name) != env.value(name) {
		slog.Warn("quorumlock: the quotes in " + prefix + name + " are part of the name: remove them, unless a replica has already run with them")
	}
	return env.literal(name)
}

// options returns all options but TLS.
func (env environment) options() (o quorumlock.Options, err error) {
	address := typed.Address(env.literal("ADDRESS"))
	if dev := env.value("DEV"); dev != "" {
		switch on, err := typed.Bool(dev); {
		case err != nil:
			return o, fmt.Errorf("QUORUMLOCK_DEV: %w", err)
		case on && address != "":
			return o, errors.New("QUORUMLOCK_DEV and QUORUMLOCK_ADDRESS are both set: a replica of a cluster is not one by itself")
		case on:
			warnOfClusterOfOne("QUORUMLOCK_DEV is set")
			return quorumlock.Dev(), nil
		}
	}
	if address == "" {
		return o, errors.New("QUORUMLOCK_ADDRESS is not set: set it, QUORUMLOCK_PEERS and QUORUMLOCK_DIR, or QUORUMLOCK_DEV=1 to try " +
			"a single replica on this machine. See docs/FIRST-HOUR.md")
	}
	dir, err := env.directory()
	if err != nil {
		return o, err
	}
	o = quorumlock.Options{
		Dir: dir, Listen: typed.Address(env.literal("LISTEN")), Zone: env.value("ZONE"), Owner: env.value("OWNER"),
		Host: env.identity("HOST"), Cluster: env.identity("CLUSTER"),
	}
	if join, notBool := typed.Bool(env.value("JOIN")); env.lists("MEMBERS") || env.lists("JOIN") && notBool != nil {
		err = env.setMembers(&o, address)
	} else {
		o.Join, err = join, env.setPeers(&o, address)
	}
	if err == nil && !o.Join { // all replicas have the same variables, and Open refuses Restore with Join
		o.Restore, err = env.path("RESTORE")
	}
	return o, err
}

// lists reports whether a variable has at least one entry.
func (env environment) lists(name string) bool { return len(entries(env.literal(name))) > 0 }

// setPeers sets Peers and Address. Open checks the form of the addresses.
func (env environment) setPeers(o *quorumlock.Options, address string) error {
	o.Peers = entries(env.literal("PEERS"))
	if len(o.Peers) == 0 {
		return errors.New("QUORUMLOCK_PEERS is not set: set it to the addresses of all replicas, as in app-1:7000,app-2:7000,... " +
			"To manage the members by hand, set QUORUMLOCK_MEMBERS instead")
	}
	for _, entry := range o.Peers {
		if strings.Contains(entry, "=") {
			return fmt.Errorf("QUORUMLOCK_PEERS: %q is no address, such as app-1:7000: leave out the ids, which replicas get by themselves", entry)
		}
		if hostport.Same(entry, address) {
			o.Address = entry
		}
	}
	if o.Address == "" {
		return fmt.Errorf("%w. Addresses are host:port, without a scheme, separated by commas or white space", env.whyUnlisted(address, o.Peers))
	}
	if len(o.Peers) == 1 {
		warnOfClusterOfOne("QUORUMLOCK_PEERS names only this replica")
	}
	return nil
}

// warnOfClusterOfOne names the variable, and reaches a program whose node is silent for lack of a Logger.
func warnOfClusterOfOne(cause string) {
	slog.Warn("quorumlock: " + cause + ": each process that is started like this is a cluster of one, with locks of its own")
}

// whyUnlisted says why an address matches none of the peers. A malformed one comes first, since it may be the one that was meant.
func (env environment) whyUnlisted(address string, peers []string) (err error) {
	fault := func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }
	hostport.Check(fault, "QUORUMLOCK_ADDRESS", address)
	for _, entry := range peers {
		hostport.Check(fault, "QUORUMLOCK_PEERS has", entry)
	}
	fault("QUORUMLOCK_ADDRESS %q is not in QUORUMLOCK_PEERS, %q: the list has all replicas, this one included", address, env.literal("PEERS"))
	return err
}

// setMembers sets the id and the address of a replica whose cluster is managed by hand, and how it enters that cluster.
func (env environment) setMembers(o *quorumlock.Options, address string) error {
	if env.lists("PEERS") { // no error: earlier releases ignored it, and their replicas must still start
		slog.Warn("quorumlock: QUORUMLOCK_PEERS is ignored, because QUORUMLOCK_MEMBERS or QUORUMLOCK_JOIN is set: " +
			"unset both, so that a replica with a lost disk heals by itself")
	}
	members, err := replicas(env.literal("MEMBERS"))
	if err != nil {
		if !strings.Contains(env.literal("MEMBERS"), "=") {
			err = fmt.Errorf("%w. A list without ids belongs in QUORUMLOCK_PEERS", err)
		}
		return fmt.Errorf("QUORUMLOCK_MEMBERS: %w", err)
	}
	joined, err := replicas(env.literal("JOIN"))
	if err != nil {
		return fmt.Errorf("QUORUMLOCK_JOIN: %w", err)
	}
	switch o.ReplicaID, o.Join = identify(members, joined, address, o.Dir); {
	case o.ReplicaID == 0:
		return fmt.Errorf("QUORUMLOCK_ADDRESS %q is neither in QUORUMLOCK_MEMBERS, %q, nor in QUORUMLOCK_JOIN, %q: a replica that was added "+
			"later needs its id there. Addresses are host:port, without a scheme", address, env.literal("MEMBERS"), env.literal("JOIN"))
	case o.Join:
		o.Address, o.Contacts = joined[o.ReplicaID], members // whom it tells that it waits to be added
		maps.DeleteFunc(o.Contacts, func(_ uint64, place string) bool { return at(joined, place, hostport.Same) != 0 })
	default:
		o.Address, o.Members = members[o.ReplicaID], members
		if len(members) == 1 && len(joined) == 0 {
			warnOfClusterOfOne("QUORUMLOCK_MEMBERS names only this replica")
		}
	}
	return nil
}

// directory returns Options.Dir. Earlier releases took quotes and ~ literally, so a replica may live under such a name.
// In another directory it would start empty, and could bootstrap a second cluster.
func (env environment) directory() (string, error) {
	literal := env.literal("DIR")
	meant, err := env.path("DIR")
	if meant != literal && occupied(literal) {
		if err == nil && replicaIn(meant) != 0 {
			return "", fmt.Errorf("QUORUMLOCK_DIR is ambiguous: both %q, its literal reading, and %q hold data: "+
				"set it to the absolute path of the one that the replica last ran in", literal, meant)
		}
		slog.Warn("quorumlock: QUORUMLOCK_DIR is taken literally, with its quotes, ~ or variable, because data lies under that name: " +
			"set it to the absolute path of that directory")
		return literal, nil
	}
	if err == nil && meant == "" {
		err = errors.New("QUORUMLOCK_DIR is not set: a replica keeps its log there, and needs it again after a restart")
	}
	return meant, err
}

// path returns a variable that names a file, or "" if it is not set.
func (env environment) path(name string) (string, error) {
	path, err := expand(env.value(name))
	if err != nil {
		return "", fmt.Errorf("%s%s is %q: %w", prefix, name, env.literal(name), err)
	}
	return path, nil
}

// tlsFiles returns Options.TLS.
func (env environment) tlsFiles() (*quorumlock.TLSFiles, error) {
	var paths, missing []string
	for _, name := range []string{"TLS_CERT", "TLS_KEY", "TLS_CA"} {
		if strings.Contains(env.literal(name), "-----BEGIN") { // an error about the path would show the key
			return nil, fmt.Errorf("%s%s contains PEM: it must be the path of a file", prefix, name)
		}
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
