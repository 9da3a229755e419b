package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// sumLen is the length of a backup's identifier, which is its SHA-256 in hex.
const sumLen = 64

// An Origin describes the restore from which a cluster originates: which backup, and how many of its parts have been
// applied. It is zero for a cluster that was bootstrapped empty.
type Origin struct {
	Checksum   string // identifies the backup
	PartsDone  uint64
	PartsTotal uint64
}

// A RestorePart is the piece of a backup that one Restore command carries. Parts are applied in order, each once.
type RestorePart struct {
	Origin               // state of the restore before this part is applied
	Token  fencing.Token // lower bound of the fencing token counter
	Ticks  []JobRecord   // the latest tick (numbered run) of each job
	Delays []NamedDelay  // lock delays to start
}

// A JobRecord holds the latest scheduled run of a job that a process has reserved, so that no run is executed twice.
type JobRecord struct {
	Job  string // job name
	Tick int64  // number of that run; the caller chooses it, and may derive it from the planned time
	At   int64  // Unix milliseconds, for display
}

// A NamedDelay is a lock delay: it blocks grants of a name for a duration.
type NamedDelay struct {
	Name string
	For  time.Duration
}

func (w writer) origin(o Origin) {
	w.string(o.Checksum)
	w.uint(o.PartsDone)
	w.uint(o.PartsTotal)
}

func (r *reader) origin() Origin {
	o := Origin{Checksum: r.text(sumLen, "sum"), PartsDone: r.uint(), PartsTotal: r.uint()}
	if r.err == nil && (len(o.Checksum) != sumLen || o.PartsDone > o.PartsTotal || o.PartsTotal == 0) {
		r.fail("origin %q, %d of %d", o.Checksum, o.PartsDone, o.PartsTotal)
	}
	return o
}

func (w writer) restorePart(p *RestorePart) {
	w.origin(p.Origin)
	w.uint(uint64(p.Token))
	writeList(w, p.Ticks, 3, func(t JobRecord) {
		w.string(t.Job)
		w.int(t.Tick)
		w.int(t.At)
	})
	writeList(w, p.Delays, 2, func(delay NamedDelay) {
		w.string(delay.Name)
		w.duration(delay.For)
	})
}

func (r *reader) restorePart() *RestorePart {
	p := &RestorePart{Origin: r.origin(), Token: fencing.Token(r.uint())}
	p.Ticks = readList(r, MaxJobs, 3, "tick", func() JobRecord {
		return JobRecord{r.name(), r.int(), r.int()}
	})
	p.Delays = readList(r, MaxCommands, 2, "delay", func() NamedDelay {
		return NamedDelay{r.name(), r.duration()}
	})
	return p
}
