package replica

import (
	"context"
	"net"
	"net/netip"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// A Platform provides the network and the disk that a replica runs on. A zero field selects the operating system's
// implementation, so production uses the zero value and tests substitute simulated parts.
type Platform struct {
	NetListen      func(address string) (net.Listener, error)                   // opens the replica's listener
	Dial           func(ctx context.Context, address string) (net.Conn, error)  // see peer.Network
	Lookup         func(ctx context.Context, host string) ([]netip.Addr, error) // resolves a host name
	InterfaceAddrs func() ([]net.Addr, error)                                   // lists the addresses of this machine
	Faults         peer.FaultInjector                                           // injects network faults in tests

	BootID       string // identifies the running kernel, which the containers of a machine share
	NetNamespace uint64 // identifies the network namespace within that boot; 0 if it is unknown

	// MountID identifies the mounted file system of a directory within that boot, or returns "". With an ID, the new log of
	// a disposable replica is buffered: see package raftlog. An instance sets the function for a temporary directory.
	MountID func(dir string) string

	Disk        vfs.FS              // holds the log
	SegmentSize int64               // size of a log segment in bytes
	WrapFiles   func(vfs.FS) vfs.FS // wraps the file system of dragonboat's snapshots

	BeforePeerWrite func() // see peer.Store.BeforeWrite

	// OnClose is called during Close, after the last message or result has left the replica and before dragonboat
	// stops. A write that is not durable by then was never acknowledged.
	OnClose func()
}
