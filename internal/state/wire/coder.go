package wire

import (
	"encoding/binary"
	"io"
	"math"
	"unsafe"
)

// The first bytes of values in msgpack, as far as they are used here. Of each kind, the size of what
// follows doubles from one to the next: 1, 2, 4 and 8 bytes.
const (
	codeNil     = 0xc0
	codeFalse   = 0xc2
	codeTrue    = 0xc3
	codeBin8    = 0xc4
	codeBin32   = 0xc6
	codeUint8   = 0xcc
	codeInt8    = 0xd0
	codeInt64   = 0xd3
	codeStr8    = 0xd9
	codeStr32   = 0xdb
	codeArray16 = 0xdc
	codeArray32 = 0xdd

	smallInt    = 0x80 // a smaller code is the number itself
	negativeInt = 0xe0 // and so is this or a larger one, as an int8
	smallArray  = 0x90 // with the length in the lower bits
	smallString = 0xa0
)

// A writer appends msgpack to what it points to, of several lengths the shortest.
type writer struct{ b *[]byte }

// encode appends to b what f writes.
func encode(b []byte, f func(writer)) []byte {
	f(writer{&b})
	return b
}

func (w writer) uint(v uint64) {
	if v < smallInt {
		*w.b = append(*w.b, byte(v))
		return
	}
	w.sized(codeUint8, v)
}

func (w writer) int(v int64) {
	switch {
	case v >= 0:
		w.uint(uint64(v))
	case v >= negativeInt-0x100:
		*w.b = append(*w.b, byte(v))
	case v >= math.MinInt8:
		*w.b = append(*w.b, codeInt8, byte(v))
	case v >= math.MinInt16:
		*w.b = binary.BigEndian.AppendUint16(append(*w.b, codeInt8+1), uint16(v))
	case v >= math.MinInt32:
		*w.b = binary.BigEndian.AppendUint32(append(*w.b, codeInt8+2), uint32(v))
	default:
		*w.b = binary.BigEndian.AppendUint64(append(*w.b, codeInt64), uint64(v))
	}
}

// sized writes a number behind the code that says how long it is; code is that for one byte.
func (w writer) sized(code byte, v uint64) {
	switch {
	case v <= math.MaxUint8:
		*w.b = append(*w.b, code, byte(v))
	case v <= math.MaxUint16:
		*w.b = binary.BigEndian.AppendUint16(append(*w.b, code+1), uint16(v))
	case v <= math.MaxUint32:
		*w.b = binary.BigEndian.AppendUint32(append(*w.b, code+2), uint32(v))
	default:
		*w.b = binary.BigEndian.AppendUint64(append(*w.b, code+3), v)
	}
}

func (w writer) array(n int) {
	switch {
	case n < 16:
		*w.b = append(*w.b, smallArray|byte(n))
	case n <= math.MaxUint16:
		*w.b = binary.BigEndian.AppendUint16(append(*w.b, codeArray16), uint16(n))
	default:
		*w.b = binary.BigEndian.AppendUint32(append(*w.b, codeArray32), uint32(n))
	}
}

func (w writer) string(s string) {
	if len(s) < 32 {
		*w.b = append(*w.b, smallString|byte(len(s)))
	} else {
		w.sized(codeStr8, uint64(len(s)))
	}
	*w.b = append(*w.b, s...)
}

func (w writer) bool(v bool) {
	code := byte(codeFalse)
	if v {
		code = codeTrue
	}
	*w.b = append(*w.b, code)
}

// A reader reads msgpack from memory or, piece by piece, from a stream. The first error sticks, and
// every read after it gives zeroes.
type reader struct {
	buf []byte    // empty after an error
	at  int       // what of buf was read
	src io.Reader // what buf is filled from, of which nobody knows how long it is; nil if buf is all
	err error
}

// streamBuffer is how much is read from a stream at once. No text is longer.
const streamBuffer = 64 << 10

// firstStreamBuffer is the buffer until a stream proves longer. Most excerpts fit, and a client reads one with each link.
const firstStreamBuffer = 512

func newStreamReader(src io.Reader) reader {
	return reader{src: src, buf: make([]byte, 0, firstStreamBuffer)}
}

func (r *reader) left() int {
	if r.src != nil {
		return math.MaxInt
	}
	return len(r.buf) - r.at
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = malformed(format, args...)
		r.buf, r.at, r.src = nil, 0, nil
	}
}

// ready has n bytes ready to be read, or returns false if there are not so many.
func (r *reader) ready(n int) bool {
	if left := len(r.buf) - r.at; n <= left || r.src == nil {
		return n <= left
	}
	rest := r.buf[r.at:]
	if cap(r.buf) < streamBuffer && (len(r.buf) == cap(r.buf) || n > cap(r.buf)) {
		r.buf = make([]byte, 0, streamBuffer)
	}
	kept := copy(r.buf[:cap(r.buf)], rest)
	got, _ := io.ReadAtLeast(r.src, r.buf[kept:cap(r.buf)], n-kept)
	r.buf, r.at = r.buf[:kept+got], 0
	return n <= len(r.buf)
}

// next returns the next n bytes, which are good until the next read of a stream, or nil after
// an error.
func (r *reader) next(n int, what string) []byte {
	if n > len(r.buf)-r.at && !r.ready(n) {
		r.fail("%s: EOF", what)
		return nil
	}
	r.at += n
	return r.buf[r.at-n : r.at]
}

// code reads the first byte of a value. After an error, it is nil's.
func (r *reader) code(what string) byte {
	if r.at < len(r.buf) {
		r.at++
		return r.buf[r.at-1]
	}
	return r.codeBehind(what)
}

func (r *reader) codeBehind(what string) byte {
	if b := r.next(1, what); b != nil {
		return b[0]
	}
	return codeNil
}

// sized reads the number of 1<<log bytes that stands behind a code.
func (r *reader) sized(log byte) (v uint64) {
	for _, b := range r.next(1<<log, "length") {
		v = v<<8 | uint64(b)
	}
	return v
}

// uint reads a number. One below zero is that much less than 2^64.
func (r *reader) uint() uint64 {
	switch c := r.code("number"); {
	case c < smallInt:
		return uint64(c)
	case c >= negativeInt:
		return uint64(int8(c))
	case c >= codeInt8 && c <= codeInt64:
		unused := 64 - 8<<(c-codeInt8)
		return uint64(int64(r.sized(c-codeInt8)<<unused) >> unused)
	case c >= codeUint8 && c < codeInt8:
		return r.sized(c - codeUint8)
	case c != codeNil:
		r.fail("number: code %x", c)
	}
	return 0
}

func (r *reader) int() int64 { return int64(r.uint()) }

func (r *reader) uint8() uint8 {
	v := r.uint()
	if v > math.MaxUint8 {
		r.fail("number %d", v)
		return 0
	}
	return uint8(v)
}

func (r *reader) uint32() uint32 {
	v := r.uint()
	if v > math.MaxUint32 {
		r.fail("number %d", v)
		return 0
	}
	return uint32(v)
}

func (r *reader) bool() bool {
	c := r.code("bool")
	if c != codeTrue && c != codeFalse && c != codeNil {
		r.fail("bool: code %x", c)
	}
	return c == codeTrue
}

func (r *reader) array(want int, what string) {
	if n := r.arrayLen(want, what); r.err == nil && n != want {
		r.fail("%s with %d fields", what, n)
	}
}

// arrayLen reads an array's length. Each element takes a byte at least, so a length
// beyond what is left is refused before anything is made for it.
func (r *reader) arrayLen(limit int, what string) int {
	switch c := r.code(what); {
	case c&0xf0 == smallArray:
		return r.length(uint64(c&0x0f), limit, what)
	case c == codeArray16 || c == codeArray32:
		return r.length(r.sized(c-codeArray16+1), limit, what)
	default:
		r.fail("%s: code %x", what, c)
		return 0
	}
}

func (r *reader) length(n uint64, limit int, what string) int {
	if n > uint64(min(limit, r.left())) {
		r.fail("%s: length %d", what, n)
		return 0
	}
	return int(n)
}

// text reads a string: without copying it if it is in memory.
func (r *reader) text(limit int, what string) string {
	n := 0
	switch c := r.code(what); {
	case c&0xe0 == smallString:
		n = r.length(uint64(c&0x1f), limit, what)
	case c >= codeStr8 && c <= codeStr32:
		n = r.length(r.sized(c-codeStr8), limit, what)
	case c >= codeBin8 && c <= codeBin32:
		n = r.length(r.sized(c-codeBin8), limit, what)
	default:
		r.fail("%s: code %x", what, c)
	}
	b := r.next(n, what)
	s := unsafe.String(unsafe.SliceData(b), len(b))
	if !ValidText(s, limit) {
		r.fail("%s is not UTF-8", what)
		return ""
	}
	if r.src != nil {
		return string(b)
	}
	return s
}
