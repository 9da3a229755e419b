package peer

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
)

// MaxStarts bounds how many starts a Lineage names. It goes with each greeting, which is
// a frame of maxGreeting.
const MaxStarts = 2048

// A Start is one start of a replica on its directory.
type Start struct {
	Epoch       uint64 `json:"epoch"` // its number
	Incarnation uint64 `json:"life"`  // drawn at random for it
}

// A Lineage names the starts that a directory went through. Copies of a directory make a
// tree of it: two of them have the starts in common that came before the copy was taken,
// and no later one. So whether what comes is a later state of what was seen, and not of a
// copy that was taken before, is whether its lineage names the start that was seen.
type Lineage struct {
	Starts []Start // in order; the last one is the present
	From   uint64  // every start from this epoch on is named that anyone can have seen
	Former bool    // those before are of a version that wrote none down; otherwise they were dropped
}

// Next returns the lineage of the start s that follows l.
func (l Lineage) Next(s Start) Lineage {
	next := Lineage{Starts: append(slices.Clone(l.Starts), s), From: l.From, Former: l.Former}
	if n := len(next.Starts) - MaxStarts; n > 0 {
		next.Starts = next.Starts[n:]
		next.From, next.Former = next.Starts[0].Epoch, false
	}
	return next
}

// Unwritten is the lineage of a directory, or of a greeting, in which nothing is written
// of the starts before s: those are judged by their numbers alone, as the version did
// that left it so.
func Unwritten(s Start) Lineage {
	return Lineage{Starts: []Start{s}, From: s.Epoch, Former: true}
}

// A descent is how a lineage stands to a start that was seen.
type descent int

const (
	descends descent = iota // it went through that start
	strays                  // it did not
	untold                  // it does not reach back so far
)

func (l Lineage) from(s Start) descent {
	i, named := slices.BinarySearchFunc(l.Starts, s.Epoch, func(a Start, epoch uint64) int { return cmp.Compare(a.Epoch, epoch) })
	switch {
	case named && l.Starts[i].Incarnation == s.Incarnation:
		return descends
	case named, s.Epoch >= l.From:
		return strays
	case l.Former:
		return descends
	}
	return untold
}

// lineage is that of the greeter, whatever version it is of.
func (h *hello) lineage() Lineage {
	if len(h.Lineage.Starts) == 0 {
		return Unwritten(h.start())
	}
	return h.Lineage
}

func (i *Identity) start() Start { return Start{i.Epoch, i.Incarnation} }

// maxRumours bounds the starts of one replica that were heard of and not yet found in a
// lineage of its own: each replica tells one.
const maxRumours = 4

// rumours are starts of a replica that others have seen, and that this one has not yet
// seen to be in its lineage: whoever comes later has to have gone through them as well.
// A zero Start stands for none.
type rumours [maxRumours]Start

// with adds s, in place of the oldest if there is no room.
func (r rumours) with(s Start) rumours {
	oldest := 0
	for i := range r {
		if r[i].Epoch < r[oldest].Epoch {
			oldest = i
		}
	}
	if s.Epoch > r[oldest].Epoch {
		r[oldest] = s
	}
	return r
}

func (r record) start() Start { return Start{r.epoch, r.incarnation} }

// tells is the start of a replica that others are told of: what was seen here stands above
// what was heard, or a copy that was met later somewhere else would hide it.
func (r record) tells() Start {
	if r.epoch != 0 {
		return r.start()
	}
	return slices.MaxFunc(r.told[:], func(a, b Start) int { return cmp.Compare(a.Epoch, b.Epoch) })
}

// hears returns the record with a start that another replica has seen, and whether that
// says something new. known is the lineage of the last greeting, if there was any.
func (r record) hears(s Start, known Lineage) (record, bool) {
	if s.Epoch == 0 || s == r.start() || slices.Contains(r.told[:], s) {
		return r, false
	}
	if len(known.Starts) > 0 && known.from(s) != strays {
		return r, false
	}
	told := r.told.with(s)
	news := told != r.told
	r.told = told
	return r, news
}

// judge refuses a greeting of a copy that was taken before a start that was seen, by this
// replica or by another. It does so at each start of the copy, as no later one can add to
// its lineage what it did not go through.
func (r record) judge(self uint64, h *hello) error {
	lineage := h.lineage()
	old := func(s Start, by string) error {
		return &Refusal{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with an old copy of its storage %s: %s has seen its start %d, and this copy, at its start %d, did not go through that one",
			h.Replica, h.Storage, by, s.Epoch, h.Epoch)}
	}
	if r.epoch != 0 {
		switch lineage.from(r.start()) {
		case strays:
			return old(r.start(), fmt.Sprintf("replica %d", self))
		case untold:
			return &Refusal{Code: CodeUntold, By: self, Text: fmt.Sprintf(
				"replica %d was last seen by replica %d at its start %d, and no longer knows its starts before %d, so it is unknown whether its directory continues from that start: "+
					"replica %d was away for too long, replace it by one with a new id (ReplaceReplica)",
				h.Replica, self, r.epoch, lineage.From, self)}
		}
	}
	for _, s := range r.told {
		if s.Epoch != 0 && lineage.from(s) == strays {
			return old(s, "another replica")
		}
	}
	return nil
}

// append encodes a lineage that ends at the start which the greeting names.
func (l Lineage) append(b []byte) []byte {
	b = appendBool(b, l.Former)
	b = binary.BigEndian.AppendUint64(b, l.From)
	b = binary.BigEndian.AppendUint16(b, uint16(len(l.Starts)))
	last := uint64(0)
	for _, s := range l.Starts {
		b = binary.AppendUvarint(b, s.Epoch-last)
		b = binary.BigEndian.AppendUint64(b, s.Incarnation)
		last = s.Epoch
	}
	return b
}

// lineage reads what append wrote. One that is out of order, or that does not end at
// present, is malformed.
func (r *reader) lineage(present Start) Lineage {
	l := Lineage{Former: r.bool(), From: r.uint64()}
	n, last := int(r.uint16()), uint64(0)
	for i := 0; i < n && !r.bad; i++ {
		epoch := last + r.uvarint()
		r.bad = r.bad || i > 0 && epoch <= last
		l.Starts = append(l.Starts, Start{epoch, r.uint64()})
		last = epoch
	}
	r.bad = r.bad || n == 0 || n > MaxStarts || l.Starts[len(l.Starts)-1] != present
	return l
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if r.bad || n <= 0 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}
