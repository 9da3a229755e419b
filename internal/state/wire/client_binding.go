package wire

import "github.com/quorumlock/quorumlock/sessions"

// A ClientBinding says that a client runs inside a replica's process. Such clients exist for the fast tier, whose locks
// one replica grants from memory instead of through the Raft log. To use those locks, a replica's process connects to
// the granting replica as a client.
type ClientBinding struct {
	Client      uint64      // client number
	HostProcess sessions.ID // the process that the client runs in: its replica ID and epoch (run number); Seq is unused
}

// clientBindingFields counts the client number and the three parts of a sessions.ID.
const clientBindingFields = 4

func (e encoder) clientBindings(all []ClientBinding) {
	e.array(len(all))
	for _, b := range all {
		e.record(b.Client, b.HostProcess.Replica, b.HostProcess.Epoch, b.HostProcess.Seq)
	}
}

func (d decoder) clientBindings() []ClientBinding {
	return decodeList(d, maxListLen, clientBindingFields, "binding", func(prev *ClientBinding) ClientBinding {
		b := ClientBinding{Client: d.uint(), HostProcess: d.src.session()}
		if prev != nil && b.Client <= prev.Client {
			d.fail("binding of client %d out of order", b.Client)
		}
		return b
	})
}
