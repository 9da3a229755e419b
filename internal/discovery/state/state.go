package state

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// Config has what is fixed for the life of a process.
type Config struct {
	ID           string // random ID of the process
	Groups       int    // Options.Groups
	Join         bool   // Options.Join
	HasBackup    bool   // Options.Restore is set
	StaysListed  bool   // Options.StaysListed
	NetNamespace uint64 // 0 if the kernel does not identify it
	Times        timing.Times
}

// A Time is one moment, on each clock of the process.
type Time struct {
	Uptime time.Duration
	Lease  time.Duration // the lease clock, which also counts while the machine is suspended, and across a restart
	Wall   time.Time

	// The time for which an operation may have to wait for a CPU at this moment. It lengthens the waits for a report.
	ReadSlack      time.Duration // of a read of the log
	HandshakeSlack time.Duration // of a new connection
}

// A State is what one instance knows.
type State struct {
	Config

	// Only transitions.go changes these fields. Most have a method of the same name, which describes them.
	phase        Phase
	revision     uint64
	generation   uint64
	address      string
	addressSince time.Duration
	listed       listedTimes
	absentAt     time.Duration
	following    following
	quorumAt     time.Duration
	resumption   *Resumption
	replica      *Replica
	predecessor  string // ID of the cluster that it gave up for a founding, until it follows a cluster that runs
	replaced     string
	foundings    uint64

	listedWithQuorum []string // the list at quorumAt
	leftAddress      string   // from which the instance has moved since quorumAt, or ""
	inherited        []string // from the Awaits of other instances, since quorumAt

	answeredAt         time.Duration // the arrival of the latest usable answer, on the lease clock
	listUnchangedSince time.Duration
	leaseAtStart       time.Duration // the lease clock less the uptime, after the latest lookup; a suspend raises it

	// What the instance has heard. Answers go through RecordAnswer, and reports through Hear and Learn.
	List      *list.List
	Listing   *record.Listing  // nil without StaysListed, and while the list lacks the address
	Peers     map[string]*Peer // the other instances, by address
	Sightings list.Sightings   // the known members
	Observed  Observed
	olderAt   map[string]time.Duration // see NoteOlder

	// These fields are by address. See vanished.go.
	Waits        map[string]Wait          // for the addresses of Vanished
	RecordedEnds map[string]time.Duration // see EndsBy

	// The caller may add to Recent, and add the recorded members to Sightings, Waits and RecordedEnds. That only adds
	// obstacles, so it needs no revision.
	Recent list.RecentProcesses

	// The caller sets these fields. They need no revision, since an instance checks its own obstacles when it accepts.
	Label      report.Label
	Leaving    bool          // Shutdown was called
	AddressErr error         // why there is no address, or why the address is not this instance's alone
	HasLostIP  bool          // the machine no longer has the instance's IP address
	IsRelisted bool          // the list names this machine in the other IP family, where the instance is about to move
	HostErr    error         // why the last replica has failed
	HostAfter  time.Duration // the instance hosts no other replica until then
	Pause      Pause

	// The caller sets these fields from the record of a former process that has crashed. See crashes.go.
	Crashes      int // of the former processes in a row
	FormerUptime time.Duration
}

// New returns the state of a process that has just started. It is Searching, and has no address.
func New(cfg Config) *State {
	return &State{
		Config:    cfg,
		phase:     Searching,
		List:      list.New(cfg.Times.AnswerAge),
		Peers:     make(map[string]*Peer),
		Sightings: make(list.Sightings),
		Recent:    make(list.RecentProcesses),

		Waits:        make(map[string]Wait),
		RecordedEnds: make(map[string]time.Duration),
	}
}

// Phase returns the phase of the instance.
func (s *State) Phase() Phase { return s.phase }

// IsEstablished reports whether the phase is Established.
func (s *State) IsEstablished() bool { return s.phase == Established }

// Revision returns a number that grows with each change on which a founder's judgment depends. A proposal names the
// revision that its founder has judged, and the instance refuses any other than the present revision.
func (s *State) Revision() uint64 { return s.revision }

// Generation returns a number that grows whenever the instance begins or ceases to follow a cluster. The program's
// sessions must not outlast their generation.
func (s *State) Generation() uint64 { return s.generation }

// Address returns the address of the instance, or "" until the instance has found one.
func (s *State) Address() string { return s.address }

// AddressSince returns the uptime at which the instance took its address.
func (s *State) AddressSince() time.Duration { return s.addressSince }

// AbsentAt returns when the instance was last unlisted or paused, and so may have missed a founding.
func (s *State) AbsentAt() time.Duration { return s.absentAt }

// FindsItself reports whether the latest answer was usable, and names the instance at an address of its own.
func (s *State) FindsItself() bool {
	return s.List.Err == nil && s.AddressErr == nil && s.List.Has(s.address)
}

// A Pause is the state of the guard that keeps a hosted replica from serving after a long pause of the process. The
// guard also stops a replica that is isolated.
type Pause struct {
	CheckedAt   time.Duration // on the lease clock
	ServesUntil time.Duration // on the lease clock
	ResumedAt   time.Duration // when a pause was noticed; 0 once the cluster is confirmed
	Isolated    bool
}

// Blocks reports whether the guard has found a reason not to serve.
func (p Pause) Blocks() bool { return p.ResumedAt != 0 || p.Isolated }

// MayServe reports whether the hosted replica may serve clients. It is false from the first moment after a long pause.
func (p Pause) MayServe(now Time) bool { return now.Lease < p.ServesUntil }
