package wire

// WindowSize is how many of the latest numbers a Window tells apart.
const WindowSize = 1024

// A Window records in constant space which numbers a caller has used, as the anti-replay window of IPsec
// does. Whatever has dropped out of it counts as used.
type Window struct {
	Highest uint64
	Bits    [WindowSize / 64]uint64 // number n is bit n % WindowSize
}

// Use marks n as used, and reports whether it was unused. 0 is never unused.
func (w *Window) Use(n uint64) bool {
	if n == 0 || n <= w.Highest && w.Highest-n >= WindowSize {
		return false
	}
	if n > w.Highest {
		for back := range min(n-w.Highest, WindowSize) {
			word, bit := w.bit(n - back)
			*word &^= bit
		}
		w.Highest = n
	}
	word, bit := w.bit(n)
	unused := *word&bit == 0
	*word |= bit
	return unused
}

func (w *Window) bit(n uint64) (word *uint64, mask uint64) {
	return &w.Bits[n%WindowSize/64], 1 << (n % 64)
}

func (w writer) window(x *Window) {
	if x == nil {
		w.array(0)
		return
	}
	w.array(1 + len(x.Bits))
	w.uint(x.Highest)
	for _, word := range x.Bits {
		w.uint(word)
	}
}

func (r *reader) window() *Window {
	x := new(Window)
	switch n := r.arrayLen(1+len(x.Bits), "window"); n {
	case 0:
		return nil
	case 1 + len(x.Bits):
	default:
		r.fail("window with %d fields", n)
	}
	x.Highest = r.uint()
	for i := range x.Bits {
		x.Bits[i] = r.uint()
	}
	return x
}
