package node

// ProbeRollout takes in whether the probe of a rolling update has found the node ready. It says why the probe should
// pass although the node is not, or returns "".
func (n *Node) ProbeRollout(isReady bool) string {
	if in, ok := n.role.(*Instance); ok {
		return in.discovery.ProbeRollout(isReady)
	}
	return ""
}
