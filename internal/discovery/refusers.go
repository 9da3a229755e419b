package discovery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// This file finds a running instance that refuses the credentials of this one, for the probe of a rolling update. See
// docs/design/network.md. No founding or grant depends on it.

const (
	// maxCheckDials bounds the concurrent dials of a search, since all instances may start at once.
	maxCheckDials = 16
	// maxOtherWitnesses bounds the instances that a search asks besides the voters.
	maxOtherWitnesses = 3
)

// A RefuserSearch looks for an instance that refuses this one, and is in contact with others. It is not safe for
// concurrent use.
type RefuserSearch struct {
	in      *Instance
	cleared map[string]bool // the addresses that did not refuse, which are not dialed again
}

// NewRefuserSearch returns a search that has dialed no address yet.
func NewRefuserSearch(in *Instance) *RefuserSearch {
	return &RefuserSearch{in: in, cleared: make(map[string]bool)}
}

// Find returns the name of such an instance and the error of the connection to it, or a nil error.
func (s *RefuserSearch) Find(ctx context.Context) (name string, err error) {
	refusals := s.dialAll(ctx, s.targets())
	if len(refusals) == 0 {
		return "", nil
	}
	heard := s.askWitnesses(ctx, s.witnesses(refusals))
	for _, address := range slices.Sorted(maps.Keys(refusals)) {
		if name, isHeard := heard[address]; isHeard {
			s.in.mu.Lock()
			s.in.contacts.startExchangeLocked(address) // its failure makes the status warn too
			s.in.mu.Unlock()
			return name, refusals[address]
		}
	}
	return "", nil
}

// targets returns the listed addresses that may refuse this instance.
func (s *RefuserSearch) targets() []string {
	in := s.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.state.IsEstablished() || s.leaderVouchesLocked() {
		return nil
	}
	listed := in.state.List.Addresses
	own, _ := slices.BinarySearch(listed, in.state.Address()) // so that the instances begin at different addresses
	return slices.DeleteFunc(slices.Concat(listed[own:], listed[:own]), func(address string) bool {
		return address == in.state.Address() || s.cleared[address]
	})
}

// leaderVouchesLocked reports whether every instance that reaches the leader also accepts this one. That holds whenever
// no change of credentials is under way, and saves a dial to each address.
func (s *RefuserSearch) leaderVouchesLocked() bool {
	in := s.in
	if in.cfg.Engine.Auth.AllowPlaintext { // two such instances can share a plaintext leader, and refuse each other
		return false
	}
	r := in.state.ReportFrom(in.now(), in.state.Leader())
	return r != nil && r.HasQuorum() && r.AcceptsOneCredential
}

// dialAll returns the errors of the addresses that refuse this instance.
func (s *RefuserSearch) dialAll(ctx context.Context, addresses []string) map[string]error {
	errs := make([]error, len(addresses))
	permits := make(chan struct{}, maxCheckDials)
	var wg sync.WaitGroup
	for i, address := range addresses {
		permits <- struct{}{}
		wg.Go(func() {
			errs[i] = s.refusalAt(ctx, address)
			<-permits
		})
	}
	wg.Wait()

	refusals := make(map[string]error)
	for i, address := range addresses {
		if errs[i] == nil {
			s.cleared[address] = true
		} else {
			refusals[address] = errs[i]
		}
	}
	return refusals
}

// refusalAt returns the error of a dial if a running process has refused the credentials, and otherwise nil.
func (s *RefuserSearch) refusalAt(ctx context.Context, address string) error {
	stream, err := s.in.contacts.dial(ctx, address)
	switch {
	case err == nil:
		stream.Close()
	case peer.IsAuthError(err):
		return err
	case peer.MayLackTLS(err) && !s.in.contacts.transport.Load().IsSilent(ctx, address, err):
		return err
	}
	return nil
}

// witnesses returns the instances that know who is in contact with the cluster. The voters hear from all instances. The
// others hear from the leader, which may be the only voter, and refuse this instance.
func (s *RefuserSearch) witnesses(refusals map[string]error) []string {
	in := s.in
	in.mu.Lock()
	defer in.mu.Unlock()
	voters := slices.Collect(maps.Values(in.state.Cluster().Voters()))
	var others []string
	for _, address := range in.state.List.Addresses {
		r := in.state.ReportFrom(in.now(), address)
		if r != nil && len(others) < maxOtherWitnesses && !slices.Contains(voters, address) {
			others = append(others, address)
		}
	}
	return slices.DeleteFunc(append(voters, others...), func(address string) bool {
		return address == in.state.Address() || refusals[address] != nil
	})
}

// askWitnesses returns the names of the instances from which a witness has a current report, by address.
func (s *RefuserSearch) askWitnesses(ctx context.Context, witnesses []string) map[string]string {
	heard := make(map[string]string)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, witness := range witnesses {
		wg.Go(func() {
			rows := s.in.contacts.rowsAt(ctx, witness)
			mu.Lock()
			defer mu.Unlock()
			for _, row := range rows {
				if row.Answers {
					heard[row.Address] = cmp.Or(heard[row.Address], row.At(row.Address))
				}
			}
		})
	}
	wg.Wait()
	return heard
}
