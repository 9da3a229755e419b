package locktest

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// lowerTokens gives a node the tokens of quorumlock.Dev, so that a test with the wrong database cannot lock production out.
// In a synctest bubble they are low anyway, because its clock begins in the year 2000.
func lowerTokens(o *quorumlock.Options) {
	if !inBubble() {
		probe.UseDevTokens(o)
	}
}
