package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/vmihailenco/msgpack/v5"
)

// An encoder appends values to a buffer with the msgpack library. It always uses the shortest encoding.
type encoder struct {
	lib *msgpack.Encoder
	buf *bytes.Buffer
}

// newEncoder returns an encoder that appends to b.
func newEncoder(b []byte) encoder {
	buf := bytes.NewBuffer(b)
	lib := msgpack.NewEncoder(buf)
	lib.UseCompactInts(true)
	return encoder{lib: lib, buf: buf}
}

// array starts an array of n elements.
func (e encoder) array(n int) { mustEncode(e.lib.EncodeArrayLen(n)) }

// These methods allocate nothing, unlike record. They write what grows with the number of sessions, since the state
// machine is locked while the head of a snapshot is encoded.
func (e encoder) uint(v uint64)   { mustEncode(e.lib.EncodeUint(v)) }
func (e encoder) int(v int64)     { mustEncode(e.lib.EncodeInt(v)) }
func (e encoder) string(v string) { mustEncode(e.lib.EncodeString(v)) }

// record writes an array of fields, each of which must be a uint64, an int64, a string or a bool. Convert a named type
// first, because the library would store the result of a method such as MarshalText.
func (e encoder) record(fields ...any) {
	e.array(len(fields))
	mustEncode(e.lib.EncodeMulti(fields...))
}

// shared writes a record that log entries also contain, with the code that writes it there.
func (e encoder) shared(write func(writer)) { e.buf.Write(encode(e.buf.AvailableBuffer(), write)) }

// mustEncode panics on an error. Writes to a bytes.Buffer cannot fail, so the cause is a value of an unsupported type.
func mustEncode(err error) {
	if err != nil {
		panic(fmt.Errorf("quorumlock: wire: %w", err))
	}
}

// A decoder reads values with the msgpack library, and checks each length before memory is allocated for it. It decodes
// no structs, because the library would allocate by the declared lengths, and would accept a map or nil for a record.
//
// A decoder shares the position and the sticky error of its source. So a field that log entries also contain, such as
// a lock name or a session ID, is read from src and has its rules in one place.
type decoder struct {
	lib *msgpack.Decoder
	src *reader
}

func newDecoder(src *reader) decoder {
	return decoder{lib: msgpack.NewDecoder(byteScanner{src}), src: src}
}

func (d decoder) ok() bool { return d.src.err == nil }

func (d decoder) fail(format string, args ...any) { d.src.fail(format, args...) }

// check records an error of the library. It never wraps io.EOF, which callers take for the regular end of a snapshot.
func (d decoder) check(err error, what string) {
	switch {
	case err == nil:
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		d.fail("%s: EOF", what)
	default:
		d.fail("%s: code of another type (%v)", what, err)
	}
}

// uint reads an integer. As in an entry, nil counts as 0, and a negative number is returned in two's complement.
func (d decoder) uint() uint64 {
	v, err := d.lib.DecodeUint64()
	d.check(err, "number")
	return v
}

func (d decoder) int() int64 { return int64(d.uint()) }

func (d decoder) bool() bool {
	v, err := d.lib.DecodeBool()
	d.check(err, "bool")
	return v
}

// array reads an array header and fails unless the length is want.
func (d decoder) array(want int, what string) {
	if n := d.arrayLen(want, what); n != want {
		d.fail("%s with %d fields", what, n)
	}
}

// arrayLen reads the length of an array of at most limit elements.
func (d decoder) arrayLen(limit int, what string) int {
	n, err := d.lib.DecodeArrayLen()
	d.check(err, what)
	return d.checkLength(n, limit, what)
}

// checkLength returns n, or fails and returns 0. The library reports nil as the length -1.
func (d decoder) checkLength(n, limit int, what string) int {
	if n < 0 {
		d.fail("%s: code %x", what, codeNil)
		return 0
	}
	return d.src.checkLength(uint64(n), limit, what)
}

// text reads a UTF-8 string of at most limit bytes. The library's DecodeString has no limit, and accepts nil.
func (d decoder) text(limit int, what string) string {
	n, err := d.lib.DecodeBytesLen()
	d.check(err, what)
	s := string(d.src.next(d.checkLength(n, limit, what), what))
	if !ValidText(s, limit) {
		d.fail("%s is not UTF-8", what)
		return ""
	}
	return s
}

// decodeList reads at most limit records, each with the given number of fields. read reads the fields of one record. It
// receives the previous record, or nil for the first, so that it can check the order. what names a record in errors.
// The list grows with the records that are read, whatever length the input declares.
func decodeList[T any](d decoder, limit, fields int, what string, read func(prev *T) T) (list []T) {
	n := d.arrayLen(limit, what+"s")
	var prev *T
	for i := 0; i < n && d.ok(); i++ {
		d.array(fields, what)
		list = append(list, read(prev))
		prev = &list[i]
	}
	return list
}

// A byteScanner lets the library read from a reader. It implements io.ByteScanner, because the library would otherwise
// add a buffer, and consume the bytes that follow the last value.
type byteScanner struct{ r *reader }

func (s byteScanner) Read(p []byte) (int, error) {
	if !s.r.ensureBuffered(1) {
		return 0, io.EOF
	}
	n := copy(p, s.r.buf[s.r.off:])
	s.r.off += n
	return n, nil
}

func (s byteScanner) ReadByte() (byte, error) {
	var b [1]byte
	_, err := s.Read(b[:])
	return b[0], err
}

// UnreadByte must directly follow a successful ReadByte.
func (s byteScanner) UnreadByte() error {
	s.r.off--
	return nil
}
