package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// This file ends the holds of an instance's predecessors: the earlier processes on its directory.

// maxPredecessors bounds the keys that a crash loop without a quorum piles up.
const maxPredecessors = 16

// clientKeys implements discovery.Client.Keys. The oldest key comes first.
func (f *formerHolds) clientKeys() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append(slices.Clone(f.predecessors), backup.ProcessOfKey(f.client.Key()))
}

// endPredecessors implements discovery.Client.OnRestart.
func (f *formerHolds) endPredecessors(keys []string) {
	if len(keys) == 0 {
		return
	}
	// The oldest are kept: a later process that had reached a leader would have ended them.
	keys = slices.Clone(keys[:min(len(keys), maxPredecessors)])
	f.setPredecessors(keys)
	f.client.Manager.Go(func() {
		if f.retry(func(ctx context.Context, timeout time.Duration) error {
			return f.callLeader(ctx, timeout, forwardedCall{Method: methodExpireClients, Keys: keys})
		}) {
			f.setPredecessors(nil)
		}
	})
}

func (f *formerHolds) setPredecessors(keys []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.predecessors = keys
}

// expireClients carries out the call of endPredecessors.
func (h *hostedReplica) expireClients(ctx context.Context, encoded []string) error {
	if len(encoded) > maxPredecessors {
		return fmt.Errorf("%w: %d client keys, must be at most %d", errs.ErrFormat, len(encoded), maxPredecessors)
	}
	keys := make([][16]byte, len(encoded))
	for i, text := range encoded {
		key, err := hex.DecodeString(text)
		if err != nil || len(key) != len(keys[i]) {
			return fmt.Errorf("%w: client key %.64q, must be 32 hexadecimal digits", errs.ErrFormat, text)
		}
		keys[i] = [16]byte(key)
	}
	return h.local.ExpireClients(ctx, keys)
}
