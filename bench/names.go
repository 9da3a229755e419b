package main

import "strings"

// namesPerCaller is how many names a caller uses, on every system. A name decides which process serves a call: the
// owner of its fast-tier slot, or the leader of its group. With one name each, the callers that are served by their
// own process make most of the calls, and a client connects to only one slot.
const namesPerCaller = 64

// A nameCycle yields one caller's names in rotation. They are equally long and packed into one string, so that
// neither formatting them nor scanning them for garbage is part of the measurement.
type nameCycle struct {
	packed       string
	size, offset int
}

// variedNames returns namesPerCaller names that no other caller of the job has.
func variedNames(prefix, job string, caller int) nameCycle {
	names := make([]string, namesPerCaller)
	for k := range names {
		names[k] = prefix + callerName(job, caller, k)
	}
	return nameCycle{packed: strings.Join(names, ""), size: len(names[0])}
}

// singleName is for jobs in which callers must meet on a name, or in which all names take the same path.
func singleName(name string) nameCycle { return nameCycle{packed: name, size: len(name)} }

func (c *nameCycle) next() string {
	if c.offset == len(c.packed) {
		c.offset = 0
	}
	c.offset += c.size
	return c.packed[c.offset-c.size : c.offset]
}

// callerName returns the k-th of a caller's namesPerCaller names.
func callerName(job string, caller, k int) string { return lockName(job, caller*namesPerCaller+k) }
