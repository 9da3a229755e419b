package wire

// OnlyAcquires reports whether a log entry, or each entry of a bundle, has nothing but lock requests. A process puts those
// last in a batch, so OnlyAcquires reads only the first command of each entry. The result is a hint: it may be wrong for an
// entry that is malformed or has another order.
func OnlyAcquires(b []byte) bool {
	for _, entry := range Unbundle(nil, b) {
		switch firstOp(entry) {
		case Acquire, AcquireWithOptions, AcquireCached:
		default:
			return false
		}
	}
	return true
}

// firstOp returns the operation of an entry's first command, or 0 if there is none.
func firstOp(entry []byte) Op {
	if len(entry) == 0 {
		return 0
	}
	r := reader{buf: entry[1:]} // after the version
	if r.entryHeader(new(Entry)) == 0 {
		return 0
	}
	r.arrayLen(maxCommandArity, "command")
	op := r.uint()
	if r.err != nil || op > uint64(lastOp) {
		return 0
	}
	return Op(op)
}
