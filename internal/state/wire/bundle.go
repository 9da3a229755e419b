package wire

// Each client encodes a batch of its commands as an Entry. A bundle packs several such entries, so that together they
// take only one position in the Raft log. It consists of a version byte and an array whose only element is an array of
// entries, each stored as binary data with its own version byte. Applying a bundle is equivalent to applying its
// entries in order. Bundles do not nest.

// MaxBundle is the maximum number of entries in a bundle.
const MaxBundle = 1 << 13

// BundleVersion is the format version that introduced bundles.
const BundleVersion = 8

// bundleArity is the array length that distinguishes a bundle from a single entry.
const bundleArity = 1

// AppendBundle appends a bundle of already encoded entries to b.
func AppendBundle(b []byte, entries [][]byte) []byte {
	return encode(append(b, BundleVersion), func(w writer) {
		w.array(bundleArity)
		w.array(len(entries))
		for _, e := range entries {
			w.codeAndUint(codeBin8, uint64(len(e))) // a msgpack bin header, widened to bin16 or bin32 as needed
			*w.b = append(*w.b, e...)
		}
	})
}

// IsBundle reports whether a log entry starts with a bundle header.
func IsBundle(b []byte) bool {
	return len(b) >= 2 && b[0] >= BundleVersion && b[1] == codeFixarray|bundleArity
}

// Unbundle appends the entries of bundle b to list, or b itself if it is not a bundle. The results alias b. A malformed
// bundle appends nothing.
func Unbundle(list [][]byte, b []byte) [][]byte {
	if !IsBundle(b) {
		return append(list, b)
	}
	r, entries := reader{buf: b[2:]}, list
	for range r.arrayLen(MaxBundle, "bundle") {
		entries = append(entries, r.binary("bundled entry"))
	}
	if r.err != nil || r.remaining() > 0 {
		return list
	}
	return entries
}

// binary reads a msgpack bin value: a code, a length of 1, 2 or 4 bytes, and that many bytes. what names the value in
// errors.
func (r *reader) binary(what string) []byte {
	c := r.code(what)
	if c < codeBin8 || c > codeBin32 {
		r.fail("%s: code %x", what, c)
		return nil
	}
	log2Width := c - codeBin8
	n := r.checkLength(r.bigEndian(log2Width), r.remaining(), what)
	return r.next(n, what)
}
