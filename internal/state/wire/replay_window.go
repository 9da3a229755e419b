package wire

// WindowSize is the number of recent sequence numbers that a ReplayWindow tracks individually.
const WindowSize = 1024

// A ReplayWindow records in constant space which sequence numbers a caller has used, like the anti-replay window of
// IPsec. Numbers older than the window count as used.
type ReplayWindow struct {
	Highest uint64
	Bits    [WindowSize / 64]uint64 // number n is bit n % WindowSize
}

// Use marks n as used and reports whether it was unused. Zero always counts as used.
func (w *ReplayWindow) Use(n uint64) bool {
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

func (w *ReplayWindow) bit(n uint64) (word *uint64, mask uint64) {
	return &w.Bits[n%WindowSize/64], 1 << (n % 64)
}

func (e encoder) replayWindow(x *ReplayWindow) {
	if x == nil {
		e.array(0)
		return
	}
	e.array(1 + len(x.Bits))
	e.uint(x.Highest)
	for _, word := range x.Bits {
		e.uint(word)
	}
}

func (d decoder) replayWindow() *ReplayWindow {
	x := new(ReplayWindow)
	const maxFields = 1 + len(x.Bits)
	switch n := d.arrayLen(maxFields, "window" /* label for errors */); n {
	case 0:
		return nil
	case maxFields:
	default:
		d.fail("window with %d fields", n)
	}
	x.Highest = d.uint()
	for i := range x.Bits {
		x.Bits[i] = d.uint()
	}
	return x
}
