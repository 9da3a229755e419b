package wire

import (
	"slices"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Op is the operation code of a command. The values are part of the stored format.
type Op uint8

const (
	Boot    Op = 1 // starts a new incarnation (run) of a process and ends the sessions of the previous one
	Open    Op = 2 // opens a session
	Close   Op = 3 // ends a session
	Acquire Op = 4 // acquires an exclusive lock or joins its wait queue
	Release Op = 5 // ends one hold
	Cancel  Op = 6 // ends one wait, or the hold if it was granted in the meantime
	Expire  Op = 7 // ends the sessions of a process that did not renew in time

	// Since version 2.
	AcquireWithOptions Op = 8  // Acquire with options: any mode, several names, time limits or a value
	ConfirmGrant       Op = 9  // confirms that the holder has seen its grant, which starts the timer of its maximum hold time
	Downgrade          Op = 10 // turns an exclusive hold into a shared one
	Resize             Op = 11 // changes the number of permits of a counted lock (a semaphore)
	Revoke             Op = 12 // forcibly ends a hold
	Evict              Op = 13 // forcibly ends a session
	RequestYield       Op = 14 // asks the holders to release a lock; without By, it only recalls a cached lock
	FireTimer          Op = 15 // reports that a timer of a hold or a lock has elapsed

	Publish   Op = 16 // changes the value of a hold
	HandOver  Op = 17 // releases a hold to a chosen waiter
	ClaimTick Op = 18 // claims a tick (one scheduled run) of a job
	ForgetJob Op = 19 // deletes the record of a job

	// Since version 3.
	Restore Op = 20 // restores one part of a backup

	// Since version 4.
	BindDisk Op = 21 // binds a replica ID to the random ID of its data directory

	// Since version 5.
	AcquireCached Op = 22 // AcquireWithOptions of a lock that the process may cache and reuse after a release
	WriteBack     Op = 23 // stops caching a lock: reports the last fencing token that the process granted locally, and releases the lock if it is idle

	// Since version 6.
	Enroll Op = 24 // registers a client: a process that uses a log without being one of its replicas
	Renew  Op = 25 // renews a client's lease; a replica forwards it

	// Since version 7.
	OpenServiceSession Op = 26 // opens a session of the lock service, which serves clients in other languages
	ForServiceSession  Op = 27 // runs an operation that a replica proposes for a lock-service session

	// Since version 8.
	Resume        Op = 28 // starts a new incarnation of a client, which keeps its sessions
	ReserveTokens Op = 29 // reserves a range of fencing tokens for the fast tier, whose locks a replica grants from memory

	// Since version 9.
	AdvanceTokens Op = 30 // raises the token counter to at least the given value

	// Since version 10.
	SetClusterID               Op = 31 // sets the cluster identity if it is unset
	OpenNumberedServiceSession Op = 32 // opens a lock-service session whose caller chooses the request numbers, so that retries are recognized
	BindClient                 Op = 33 // records which replica's process the proposing client runs in, so that the client can be expired when that process ends
	// BindClient serves the fast tier. Each slot (a shard of that tier) has an in-memory log whose only replica is the
	// slot's owner. The other replicas of the cluster use that log as clients.

	// Since version 11.
	ForgetReplica Op = 34 // deletes the disk binding and the process record of a replica that was removed

	lastOp = ForgetReplica
)

// minVersion returns the format version that introduced op. The version that a cluster has enabled is called its
// feature level.
func (op Op) minVersion() byte {
	switch {
	case op <= Expire:
		return 1
	case op <= ForgetJob:
		return 2
	case op <= Restore:
		return 3
	case op <= BindDisk:
		return 4
	case op <= WriteBack:
		return 5
	case op <= Renew:
		return 6
	case op <= ForServiceSession:
		return 7
	case op <= ReserveTokens:
		return 8
	case op <= AdvanceTokens:
		return 9
	case op <= BindClient:
		return 10
	}
	return 11
}

// String returns a short label for the operation, for error messages.
func (op Op) String() string {
	names := [...]string{Boot: "boot", Open: "open", Close: "close", Acquire: "acquire",
		Release: "release", Cancel: "cancel", Expire: "expire", AcquireWithOptions: "acquire with options", ConfirmGrant: "confirm grant",
		Downgrade: "downgrade", Resize: "resize", Revoke: "revoke", Evict: "evict", RequestYield: "request yield", FireTimer: "fire timer",
		Publish: "publish", HandOver: "hand over", ClaimTick: "claim tick", ForgetJob: "forget job", Restore: "restore", BindDisk: "bind disk",
		AcquireCached: "acquire cached", WriteBack: "write back", Enroll: "enroll", Renew: "renew",
		OpenServiceSession: "open service session", ForServiceSession: "service session operation", Resume: "resume",
		ReserveTokens: "reserve tokens", AdvanceTokens: "advance tokens",
		SetClusterID: "set cluster ID", OpenNumberedServiceSession: "open numbered service session", BindClient: "bind client",
		ForgetReplica: "forget replica"}
	if int(op) < len(names) && names[op] != "" {
		return names[op]
	}
	return "op?"
}

// An Entry is a Raft log entry: the commands and the lease renewal that one process proposed together.
type Entry struct {
	Replica uint64 // replica ID or client number of the proposer
	Epoch   uint64 // incarnation of the proposer
	Renewal uint64 // sequence number of the lease renewal that the entry carries, or 0
	Batch   uint64 // sequence number among the proposer's batches; 0 if the commands are safe to apply late or twice
	At      int64  // Unix milliseconds on the proposer's wall clock; for display only

	Commands []Command
}

// A Command is one operation. The field comments name the basic operations that use each field. Later operations use
// the fields of the ones that they resemble: AcquireWithOptions those of Acquire, for example. Unused fields are zero
// and are not encoded.
type Command struct {
	Op         Op
	Mode       uint8   // Acquire: a queue.Mode
	Wait       bool    // Acquire: wait in the queue if the lock is not available
	NameHash   uint32  // Release, Cancel: hash of the lock name, used to find the request
	Session    uint64  // Open, Close, Acquire, Release, Cancel: session number within the process
	RequestSeq uint64  // Acquire, Release, Cancel: request number within the process
	Name       string  // Acquire
	MaxWaiters uint64  // Acquire: reject the request if this many are already waiting
	TTL        uint64  // Open, Expire, Enroll, OpenServiceSession: milliseconds
	Owner      string  // Open, OpenServiceSession
	Replica    uint64  // a replica ID or client number. Expire, Renew, Resume, BindDisk, ForgetReplica: the target; Enroll, OpenServiceSession: the new client, or 0 to assign a number
	Epoch      uint64  // Expire, Renew, Resume
	Renewal    uint64  // Expire: last renewal that the leader saw; Renew: the new renewal; Resume: new starting value of both the renewal and the batch counter
	Extras     *Extras // since version 2
}

// Extras holds the fields of the operations added since version 2. It is a separate struct to keep the common commands
// small.
type Extras struct {
	Names              []string         // AcquireWithOptions: in strictly ascending order
	Permits            uint64           // AcquireWithOptions: permits requested
	Total              uint64           // AcquireWithOptions, Resize: total permits of the lock; ReserveTokens: number of tokens
	MaxWaitsPerSession uint64           // AcquireWithOptions: maximum number of names that the session may wait for at once
	MaxHold            uint64           // AcquireWithOptions: milliseconds
	MinHold            uint64           // AcquireWithOptions: milliseconds
	Delay              uint64           // AcquireWithOptions: lock delay (how long grants are blocked after the hold is lost) in milliseconds
	Value              string           // AcquireWithOptions, Publish
	CallID             uint64           // operations with a response: correlates the response with its call
	Token              fencing.Token    // Revoke, WriteBack: token of the hold; AdvanceTokens: lower bound of the counter
	Target             sessions.ID      // Evict, ForServiceSession, FireTimer: the session; HandOver: the recipient; BindClient: the replica's process
	Tick               int64            // ClaimTick
	Kind               uint8            // FireTimer: kind of timer; ForServiceSession: the operation
	By                 string           // Revoke, Evict, RequestYield: the operator
	Reason             string           // Revoke, Evict, RequestYield: the operator's reason
	Part               *RestorePart     // since version 3: Restore
	Key                [16]byte         // since version 4: BindDisk: disk ID; Enroll, OpenServiceSession: random key that identifies the client
	Idle               bool             // since version 5: WriteBack: the cached lock is not in use
	Identity           *ClusterIdentity // since version 10: SetClusterID
}

// arity returns the length of the msgpack array that encodes op, including the operation code.
func arity(op Op) int {
	switch op {
	case Boot:
		return 1
	case Open:
		return 4
	case Close, ForgetReplica:
		return 2
	case Acquire:
		return 7
	case Release, Cancel:
		return 4
	case Expire:
		return 5
	case ForgetJob, ReserveTokens, AdvanceTokens:
		return 3
	case ConfirmGrant, Resize, ClaimTick, BindDisk, Renew, Resume, BindClient:
		return 4
	case Downgrade, RequestYield, Enroll, SetClusterID:
		return 5
	case Revoke, FireTimer, Publish, WriteBack:
		return 6
	case Evict, Restore, OpenServiceSession, OpenNumberedServiceSession:
		return 7
	case HandOver:
		return 8
	case AcquireWithOptions, AcquireCached:
		return 14
	case ForServiceSession:
		return 15
	}
	return 0
}

const (
	entryArity      = 6
	maxCommandArity = 16 // upper bound on the result of arity
)

// AppendEntry appends the encoding of e to b, in the lowest version that can represent e. The caller must have checked
// that names and owners are within their limits.
func AppendEntry(b []byte, e *Entry) []byte { return AppendEntryWithMinVersion(OldestVersion, b, e) }

// AppendEntryWithMinVersion is like AppendEntry but uses at least the given version. A replica that does not support
// that version halts at the entry, whatever it contains.
func AppendEntryWithMinVersion(version byte, b []byte, e *Entry) []byte {
	size := 64 // estimate that covers most entries
	for i := range e.Commands {
		c := &e.Commands[i]
		version = max(version, c.Op.minVersion())
		size += 32 + len(c.Name)
	}
	return encode(append(slices.Grow(b, size), version), func(w writer) {
		w.array(entryArity)
		w.uint(e.Replica)
		w.uint(e.Epoch)
		w.uint(e.Renewal)
		w.uint(e.Batch)
		w.int(e.At)
		w.array(len(e.Commands))
		for i := range e.Commands {
			w.command(&e.Commands[i])
		}
	})
}

func (w writer) command(c *Command) {
	w.array(arity(c.Op))
	w.uint(uint64(c.Op))
	switch c.Op {
	case Boot:
	case Open:
		w.uint(c.Session)
		w.uint(c.TTL)
		w.string(c.Owner)
	case Close:
		w.uint(c.Session)
	case Acquire:
		w.uint(c.Session)
		w.uint(c.RequestSeq)
		w.string(c.Name)
		w.uint(uint64(c.Mode))
		w.bool(c.Wait)
		w.uint(c.MaxWaiters)
	case Release, Cancel:
		w.uint(c.Session)
		w.uint(c.RequestSeq)
		w.uint(uint64(c.NameHash))
	case Expire:
		w.uint(c.Replica)
		w.uint(c.Epoch)
		w.uint(c.Renewal)
		w.uint(c.TTL)
	case Enroll:
		w.uint(c.Replica)
		w.id128(c.Extras.Key)
		w.uint(c.TTL)
	case Renew, Resume:
		w.uint(c.Replica)
		w.uint(c.Epoch)
		w.uint(c.Renewal)
	case OpenServiceSession, OpenNumberedServiceSession, ForServiceSession:
		w.serviceCommand(c)
	default:
		w.extendedCommand(c)
	}
}

// VersionOf returns the format version of an encoded entry, or 0 if b is empty.
func VersionOf(b []byte) byte {
	if len(b) == 0 {
		return 0
	}
	return b[0]
}

// DecodeEntry decodes b into e, reusing e.Commands. It returns an error matching ErrVersion or ErrMalformed, and never
// panics. The result depends only on b, so all replicas of one release agree on it. The strings in e alias b and are
// valid only as long as b is.
func DecodeEntry(b []byte, e *Entry) error {
	commands := e.Commands[:0]
	*e = Entry{Commands: commands}
	if len(b) == 0 {
		return malformed("empty entry")
	}
	if b[0] > Version {
		return &VersionError{b[0]}
	}
	if b[0] == 0 {
		return malformed("entry version 0")
	}
	r := reader{buf: b[1:]}
	n := r.entryHeader(e)
	commands = slices.Grow(commands, n)
	for i := 0; i < n && r.err == nil; i++ {
		commands = append(commands, Command{})
		r.command(&commands[i], b[0])
	}
	e.Commands = commands
	if r.err == nil && r.remaining() > 0 {
		r.fail("%d bytes after the entry", r.remaining())
	}
	if r.err == nil && (e.Replica == 0 || e.Epoch == 0) {
		r.fail("no proposer")
	}
	return r.err
}

// entryHeader reads the fields that precede an entry's commands into e, and returns the number of commands.
func (r *reader) entryHeader(e *Entry) (commands int) {
	r.array(entryArity, "entry")
	e.Replica = r.uint()
	e.Epoch = r.uint()
	e.Renewal = r.uint()
	e.Batch = r.uint()
	e.At = r.int()
	return r.arrayLen(MaxCommands, "commands")
}

func (r *reader) command(c *Command, version byte) {
	n := r.arrayLen(maxCommandArity, "command")
	op := r.uint()
	if op == 0 || op > uint64(lastOp) || Op(op).minVersion() > version {
		r.fail("operation %d", op)
		return
	}
	c.Op = Op(op)
	if n != arity(c.Op) {
		r.fail("%s with %d fields", c.Op, n)
		return
	}
	switch c.Op {
	case Boot:
	case Open:
		c.Session = r.uint()
		c.TTL = r.uint()
		c.Owner = r.text(MaxOwner, "owner")
	case Close:
		c.Session = r.uint()
	case Acquire:
		c.Session = r.uint()
		c.RequestSeq = r.uint()
		c.Name = r.name()
		c.Mode = r.uint8()
		c.Wait = r.bool()
		c.MaxWaiters = r.uint()
	case Release, Cancel:
		c.Session = r.uint()
		c.RequestSeq = r.uint()
		c.NameHash = r.uint32()
	case Expire:
		c.Replica = r.uint()
		c.Epoch = r.uint()
		c.Renewal = r.uint()
		c.TTL = r.uint()
	case Enroll:
		c.Replica, c.Extras = r.uint(), &Extras{Key: r.nonzeroID128()}
		c.TTL = r.uint()
	case Renew, Resume:
		c.Replica, c.Epoch, c.Renewal, c.Extras = r.uint(), r.uint(), r.uint(), new(Extras)
	case OpenServiceSession, OpenNumberedServiceSession, ForServiceSession:
		r.serviceCommand(c)
	default:
		r.extendedCommand(c)
	}
}

// ValidText reports whether s is allowed in an entry: valid UTF-8 of at most limit bytes.
func ValidText(s string, limit int) bool { return len(s) <= limit && utf8.ValidString(s) }
