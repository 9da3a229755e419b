package wire

// A bundle is an entry of the log that holds several, so that the batches of many clients cost the log as much as one. Behind its
// version it is an array whose only element is an array of entries, each as binary data with a version of its own. A bundle says
// nothing itself: what is in it counts as if each had stood in the log alone. No bundle stands in another one.

// MaxBundle is how many entries a bundle may hold.
const MaxBundle = 1 << 13

const (
	bundleVersion = 8 // which brought bundles
	bundleArity   = 1 // by which a bundle is known from an entry alone
)

// AppendBundle appends to b a bundle of some entries, which were encoded before.
func AppendBundle(b []byte, entries [][]byte) []byte {
	return encode(append(b, bundleVersion), func(w writer) {
		w.array(bundleArity)
		w.array(len(entries))
		for _, e := range entries {
			w.sized(codeBin8, uint64(len(e)))
			*w.b = append(*w.b, e...)
		}
	})
}

// IsBundle reports whether an entry of the log begins like a bundle.
func IsBundle(b []byte) bool {
	return len(b) >= 2 && b[0] >= bundleVersion && b[1] == smallArray|bundleArity
}

// Unbundle appends to list what an entry of the log holds: several, if it is a bundle, and else itself. They are views of b. A
// malformed bundle holds nothing.
func Unbundle(list [][]byte, b []byte) [][]byte {
	if !IsBundle(b) {
		return append(list, b)
	}
	r, whole := reader{buf: b[2:]}, list
	for range r.arrayLen(MaxBundle, "bundle") {
		whole = append(whole, r.binary("bundled entry"))
	}
	if r.err != nil || r.left() > 0 {
		return list
	}
	return whole
}

func (r *reader) binary(what string) []byte {
	c := r.code(what)
	if c < codeBin8 || c > codeBin32 {
		r.fail("%s: code %x", what, c)
		return nil
	}
	return r.next(r.length(r.sized(c-codeBin8), r.left(), what), what)
}
