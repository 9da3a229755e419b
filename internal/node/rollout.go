package node

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/locktype"
)

// ProbeRollout takes in whether the probe of a rolling update has found the node ready. It says why the probe should
// pass although the node is not, or returns "".
func (n *Node) ProbeRollout(isReady bool) string {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.ProbeRollout(isReady)
	}
	return ""
}

// CheckCredentials says why the probe of a rolling update should fail although the node is ready, or returns nil. s is
// the node's status.
//
// With AllowPlaintext, two new processes with different secrets can both lock, because each still reaches the old plaintext
// processes. The cluster would split if the update removed the old processes, so the second new process must stop the update.
// The first new process should stay ready, so a check that has passed once always passes.
func (n *Node) CheckCredentials(s *locktype.Status) error {
	if s.PeerAuthentication != peer.ModeOptional || n.credentialsChecked.Load() {
		return nil
	}
	name, err := n.findAuthError(s)
	if err == nil {
		n.credentialsChecked.Store(true)
		return nil
	}
	if m := peer.MismatchOf(err); m != 0 {
		return errors.New(health.DescribeMismatch(m, name))
	}
	return fmt.Errorf("cannot connect to %s: %s", name, peer.Printable(err.Error()))
}

// findAuthError returns the name of a peer at which authentication has failed, and the error.
func (n *Node) findAuthError(s *locktype.Status) (name string, err error) {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.FindAuthError()
	}
	return firstUnreachable(s.Unreachable, peer.IsAuthError)
}
