package wire

import (
	"encoding/binary"
	"io"
	"math"
	"unsafe"
)

// The msgpack format codes that this package uses. Within a family, each successive code doubles the size of the number
// that follows it: 1, 2, 4 and 8 bytes.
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

	fixintLimit   = 0x80 // codes below this are a positive fixint
	codeNegFixint = 0xe0 // codes from this up are a negative fixint (an int8)
	codeFixarray  = 0x90 // the low bits hold the length
	codeFixstr    = 0xa0
)

// A writer appends msgpack values to a byte slice. It always uses the shortest encoding.
type writer struct{ b *[]byte }

// encode calls f with a writer that appends to b, and returns the extended slice.
func encode(b []byte, f func(writer)) []byte {
	f(writer{&b})
	return b
}

func (w writer) uint(v uint64) {
	if v < fixintLimit {
		*w.b = append(*w.b, byte(v))
		return
	}
	w.codeAndUint(codeUint8, v)
}

func (w writer) int(v int64) {
	switch {
	case v >= 0:
		w.uint(uint64(v))
	case v >= codeNegFixint-0x100:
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

// codeAndUint writes v in 1, 2, 4 or 8 bytes, preceded by the matching format code. code is the code of the 1-byte form.
func (w writer) codeAndUint(code byte, v uint64) {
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
		*w.b = append(*w.b, codeFixarray|byte(n))
	case n <= math.MaxUint16:
		*w.b = binary.BigEndian.AppendUint16(append(*w.b, codeArray16), uint16(n))
	default:
		*w.b = binary.BigEndian.AppendUint32(append(*w.b, codeArray32), uint32(n))
	}
}

func (w writer) string(s string) {
	if len(s) < 32 {
		*w.b = append(*w.b, codeFixstr|byte(len(s)))
	} else {
		w.codeAndUint(codeStr8, uint64(len(s)))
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

// A reader decodes msgpack from a byte slice or incrementally from a stream. The first error is sticky, and all later
// reads return zero values.
type reader struct {
	buf []byte    // empty after an error
	off int       // read offset in buf
	src io.Reader // stream of unknown length that refills buf; nil if buf is the whole input
	err error
}

// streamBuffer is the size of a stream's read buffer. No string in a stream is longer.
const streamBuffer = 64 << 10

// initialStreamBuffer is the buffer size until a stream turns out to be longer. On every connect a client reads a
// snapshot of its own sessions and locks, and most of those fit.
const initialStreamBuffer = 512

func newStreamReader(src io.Reader) reader {
	return reader{src: src, buf: make([]byte, 0, initialStreamBuffer)}
}

// remaining returns the number of unread bytes, or math.MaxInt for a stream.
func (r *reader) remaining() int {
	if r.src != nil {
		return math.MaxInt
	}
	return len(r.buf) - r.off
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = malformed(format, args...)
		r.buf, r.off, r.src = nil, 0, nil
	}
}

// ensureBuffered makes at least n unread bytes available in buf. It returns false if the input is too short.
func (r *reader) ensureBuffered(n int) bool {
	if left := len(r.buf) - r.off; n <= left || r.src == nil {
		return n <= left
	}
	rest := r.buf[r.off:]
	if cap(r.buf) < streamBuffer && (len(r.buf) == cap(r.buf) || n > cap(r.buf)) {
		r.buf = make([]byte, 0, streamBuffer)
	}
	buffered := copy(r.buf[:cap(r.buf)], rest)
	got, _ := io.ReadAtLeast(r.src, r.buf[buffered:cap(r.buf)], n-buffered)
	r.buf, r.off = r.buf[:buffered+got], 0
	return n <= len(r.buf)
}

// next returns the next n bytes, or nil after an error. For a stream, they are valid until the next read.
func (r *reader) next(n int, what string) []byte {
	if n > len(r.buf)-r.off && !r.ensureBuffered(n) {
		r.fail("%s: EOF", what)
		return nil
	}
	r.off += n
	return r.buf[r.off-n : r.off]
}

// code reads the format code of a value. After an error it returns codeNil.
func (r *reader) code(what string) byte {
	if r.off < len(r.buf) {
		r.off++
		return r.buf[r.off-1]
	}
	return r.codeSlow(what)
}

func (r *reader) codeSlow(what string) byte {
	if b := r.next(1, what); b != nil {
		return b[0]
	}
	return codeNil
}

// bigEndian reads the big-endian number of 1<<log2Width bytes that follows a format code.
func (r *reader) bigEndian(log2Width byte) (v uint64) {
	for _, b := range r.next(1<<log2Width, "number or length") {
		v = v<<8 | uint64(b)
	}
	return v
}

// uint reads an integer. A negative one is returned in two's complement.
func (r *reader) uint() uint64 {
	switch c := r.code("number"); {
	case c < fixintLimit:
		return uint64(c)
	case c >= codeNegFixint:
		return uint64(int8(c))
	case c >= codeInt8 && c <= codeInt64:
		unused := 64 - 8<<(c-codeInt8)
		return uint64(int64(r.bigEndian(c-codeInt8)<<unused) >> unused)
	case c >= codeUint8 && c < codeInt8:
		return r.bigEndian(c - codeUint8)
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

// array reads an array header and fails unless the length is want.
func (r *reader) array(want int, what string) {
	if n := r.arrayLen(want, what); r.err == nil && n != want {
		r.fail("%s with %d fields", what, n)
	}
}

// arrayLen reads the length of an array. Each element takes at least one byte, so a length beyond the remaining input
// is rejected before anything is allocated.
func (r *reader) arrayLen(limit int, what string) int {
	switch c := r.code(what); {
	case c&0xf0 == codeFixarray:
		return r.checkLength(uint64(c&0x0f), limit, what)
	case c == codeArray16 || c == codeArray32:
		return r.checkLength(r.bigEndian(c-codeArray16+1), limit, what)
	default:
		r.fail("%s: code %x", what, c)
		return 0
	}
}

func (r *reader) checkLength(n uint64, limit int, what string) int {
	if n > uint64(min(limit, r.remaining())) {
		r.fail("%s: length %d", what, n)
		return 0
	}
	return int(n)
}

// text reads a UTF-8 string of at most limit bytes. Unless the input is a stream, the result aliases the input.
func (r *reader) text(limit int, what string) string {
	n := 0
	switch c := r.code(what); {
	case c&0xe0 == codeFixstr:
		n = r.checkLength(uint64(c&0x1f), limit, what)
	case c >= codeStr8 && c <= codeStr32:
		n = r.checkLength(r.bigEndian(c-codeStr8), limit, what)
	case c >= codeBin8 && c <= codeBin32:
		n = r.checkLength(r.bigEndian(c-codeBin8), limit, what)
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

// writeList writes an array whose elements are arrays with the given number of fields. write writes those fields.
func writeList[T any](w writer, list []T, fields int, write func(T)) {
	w.array(len(list))
	for _, x := range list {
		w.array(fields)
		write(x)
	}
}

// readList reads at most limit elements that writeList wrote. read reads the fields of one element. what names an
// element in errors.
func readList[T any](r *reader, limit, fields int, what string, read func() T) (list []T) {
	n := r.arrayLen(limit, what+"s")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(fields, what)
		list = append(list, read())
	}
	return list
}
