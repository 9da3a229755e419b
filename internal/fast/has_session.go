package fast

import "github.com/quorumlock/quorumlock/internal/holder"

// HasSession reports whether an acquire in a slot need not open a link or a session first. A nil s stands for the node's own.
func (t *Tier) HasSession(slot int, s *holder.Session) bool {
	c := t.using[slot].Load()
	return c != nil && c.Holder.HasSession(s)
}
