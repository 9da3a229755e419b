package state

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// A Peer is what an instance knows of another address.
type Peer struct {
	// These fields are from the latest message.
	Report          *report.Report  // nil before the first message
	ListsUs         bool            // its ListsYou
	ListsOurCluster bool            // its ListsYourCluster
	Promise         *report.Promise // its Promise, if that is to this process
	HeardAt         time.Duration

	AnsweringSince time.Duration // the first report after the latest silence
	RunningAt      time.Duration // the latest report of a running replica
	PromisedTo     string        // the latest process at the address to which this instance has made a promise

	// The caller sets these fields after an exchange.
	Err      error // why the latest exchange has failed, unless a report has arrived since
	FailedAt time.Duration
	TriedAt  time.Duration // the start of the latest exchange that got a response, or failed on a new stream

	HasOtherCredentials bool // Err shows that the Secrets or TLS of the two processes differ
}

// Uptime returns the present uptime of the peer's process, which must have reported.
func (p *Peer) Uptime(now Time) time.Duration { return p.Report.Uptime + now.Uptime - p.HeardAt }

// PeerAt returns the peer at address, and adds it if it is new.
func (s *State) PeerAt(address string) *Peer {
	if s.Peers[address] == nil {
		s.Peers[address] = new(Peer)
	}
	return s.Peers[address]
}

// PeerOrZero returns a copy of the peer at address, or the zero value if there is no such peer.
func (s *State) PeerOrZero(address string) Peer {
	if p := s.Peers[address]; p != nil {
		return *p
	}
	return Peer{}
}

// A Message has the fields of an exchange.Message that describe its sender.
type Message struct {
	Report           *report.Report
	ListsYou         bool
	ListsYourCluster bool
	Promise          *report.Promise
}

// Hear keeps m as the latest message of its sender, unless a later message has overtaken m on another stream.
func (s *State) Hear(now Time, m *Message) (isLatest bool) {
	r := m.Report
	p := s.PeerAt(r.Address)
	isOutdated := p.Report != nil && p.Report.Instance == r.Instance && p.Report.Seq > r.Seq
	if isOutdated {
		return false
	}
	if s.ReportFrom(now, r.Address) == nil {
		p.AnsweringSince = now.Uptime
	}
	if r.Running() {
		p.RunningAt = now.Uptime
	}
	delete(s.olderAt, r.Address)
	s.restartWaitFor(now, r)
	s.inheritWaits(now, r)
	p.Report = r
	p.ListsUs = m.ListsYou
	p.ListsOurCluster = m.ListsYourCluster
	p.HeardAt = now.Uptime
	p.Err = nil
	p.HasOtherCredentials = false
	p.Promise = nil
	if m.Promise != nil && m.Promise.Instance == s.ID {
		p.Promise = m.Promise
	}
	return true
}

// NoteOlder takes in that an instance of an older release has responded at address, or has called from there.
func (s *State) NoteOlder(now Time, address string) {
	if s.olderAt == nil {
		s.olderAt = make(map[string]time.Duration)
	}
	maps.DeleteFunc(s.olderAt, func(_ string, at time.Duration) bool { return s.hasForgottenOlder(now, at) })
	s.olderAt[address] = now.Uptime
}

// Older returns the addresses at which an instance of an older release may still run, sorted.
func (s *State) Older(now Time) (addresses []string) {
	for address, at := range s.olderAt {
		if !s.hasForgottenOlder(now, at) {
			addresses = append(addresses, address)
		}
	}
	slices.Sort(addresses)
	return addresses
}

// hasForgottenOlder reports whether an older instance has been silent for so long that every answer names it, or its
// successors, if they still run. Its reports are refused, so nothing else tells of those members.
func (s *State) hasForgottenOlder(now Time, heardAt time.Duration) bool {
	return now.Uptime-heardAt >= max(s.Times.AnswerAge, s.SilenceLimit(now))
}

// SilenceLimit returns the time after which a silent instance or replica counts as unreachable.
func (s *State) SilenceLimit(now Time) time.Duration {
	return s.Times.Unreachable + now.HandshakeSlack
}

// ReportFrom returns the current report of another instance. It returns nil if that instance does not respond, and for
// the own address.
func (s *State) ReportFrom(now Time, address string) *report.Report {
	p := s.Peers[address]
	responds := p != nil && p.Err == nil && now.Uptime-p.HeardAt < s.SilenceLimit(now)
	if address == s.address || !responds {
		return nil
	}
	return p.Report
}

// FindReport returns the current report of another instance that matches, or nil. Of several it returns the report
// from the lowest address, so that messages are stable.
func (s *State) FindReport(now Time, match func(*report.Report) bool) (found *report.Report) {
	for address := range s.Peers {
		hasFoundLower := found != nil && address > found.Address
		if hasFoundLower {
			continue
		}
		if r := s.ReportFrom(now, address); r != nil && match(r) {
			found = r
		}
	}
	return found
}
