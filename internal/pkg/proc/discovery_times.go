package proc

import (
	"cmp"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// DiscoveryTimes has the durations that package locktest shortens. All instances of a deployment must have the same. The
// zero value has those of production. See docs/design/discovery-takeover.md, "Shorter times in locktest".
type DiscoveryTimes struct {
	// Unit is the least duration from which an instance derives its intervals. Default: a second.
	Unit time.Duration
	// AnswerAge, if set, is how long an answer of Discover may be out of date.
	AnswerAge time.Duration
	// NothingGranted, if set, reports whether it is certain that no cluster has granted a lock yet.
	NothingGranted func() bool
}

// MinGrace returns the shortest grace period of a cluster that replaces another.
func (t DiscoveryTimes) MinGrace() time.Duration {
	return limits.DefaultSessionTTL / time.Second * cmp.Or(t.Unit, time.Second)
}

// NeedsGrace reports whether a new cluster must wait for the leases of an earlier one.
func (t DiscoveryTimes) NeedsGrace() bool { return t.NothingGranted == nil || !t.NothingGranted() }

// MaxRemoteTTL returns the longest TTL of a process that locks through a cluster of instances without being one. The
// grace period of every founder with the same election timeout covers it. It must not depend on SessionTTL, which a
// rolling update may change.
func (c *Config) MaxRemoteTTL() time.Duration {
	return max(c.Discovery.MinGrace(), limits.MinTTLElectionTimeouts*c.ElectionTimeout)
}
