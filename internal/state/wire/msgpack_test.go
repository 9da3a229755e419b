package wire

import (
	"bytes"
	"math"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
	"github.com/vmihailenco/msgpack/v5"
)

// The msgpack library read and wrote the first entries and snapshots. Every value is still read as the
// library reads it, and what the library refuses is refused.
func FuzzReader(f *testing.F) {
	f.Add([]byte{0x01, 0xe0, 0xff, 0xc0, 0xc1, 0xc2, 0xc3})
	for code := range 0x100 {
		for _, rest := range []string{"", "\x00", "\x80\x81\x82\x83\x84\x85\x86\x87\x88", "\x00\x00\x00\x02abc", "\x00\x02abc", "\x7f" + strings.Repeat("x", 0x80)} {
			f.Add(append([]byte{byte(code)}, rest...))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		const limit = 1 << 10
		for _, kind := range []struct {
			name   string
			own    func(r *reader) any
			theirs func(d *msgpack.Decoder) (any, error)
		}{
			{"uint", func(r *reader) any { return r.uint() }, func(d *msgpack.Decoder) (any, error) { return d.DecodeUint64() }},
			{"int", func(r *reader) any { return r.int() }, func(d *msgpack.Decoder) (any, error) { return d.DecodeInt64() }},
			{"bool", func(r *reader) any { return r.bool() }, func(d *msgpack.Decoder) (any, error) { return d.DecodeBool() }},
			{"array", func(r *reader) any { return r.arrayLen(limit, "array") }, func(d *msgpack.Decoder) (any, error) {
				n, err := d.DecodeArrayLen()
				if err == nil && (n < 0 || n > limit) {
					err = ErrMalformed
				}
				return n, err
			}},
			{"text", func(r *reader) any { return r.text(limit, "text") }, func(d *msgpack.Decoder) (any, error) {
				n, err := d.DecodeBytesLen()
				if err != nil || n < 0 || n > limit {
					return "", ErrMalformed
				}
				text := make([]byte, n)
				if err = d.ReadFull(text); err == nil && !ValidText(string(text), limit) {
					err = ErrMalformed
				}
				return string(text), err
			}},
		} {
			for _, stream := range []bool{false, true} {
				r := reader{buf: b}
				if stream {
					r = newStreamReader(iotest.OneByteReader(bytes.NewReader(b)))
				} else if kind.name == "array" {
					continue // in memory, one that is longer than what is left is refused
				}
				d := msgpack.NewDecoder(bytes.NewReader(b))
				for r.err == nil {
					want, err := kind.theirs(d)
					got := kind.own(&r)
					if (err != nil) != (r.err != nil) || err == nil && want != got {
						t.Fatalf("%s of %x: %v, %v; the library: %v, %v", kind.name, b, got, r.err, want, err)
					}
				}
			}
		}
	})
}

func TestWriterWritesAsTheLibrary(t *testing.T) {
	var want bytes.Buffer
	enc := msgpack.NewEncoder(&want)
	enc.UseCompactInts(true)
	got := encode(nil, func(w writer) {
		number := func(v int64) {
			w.int(v)
			w.uint(uint64(v))
			require.NoError(t, enc.EncodeInt(v))
			require.NoError(t, enc.EncodeUint(uint64(v)))
		}
		for bit := range 64 {
			for d := int64(-2); d <= 2; d++ {
				number(1<<bit + d)
				number(-1<<bit + d)
			}
		}
		for _, n := range []int{0, 1, 15, 16, 31, 32, 255, 256, math.MaxUint16, math.MaxUint16 + 1} {
			w.array(n)
			w.string(strings.Repeat("x", n))
			require.NoError(t, enc.EncodeArrayLen(n))
			require.NoError(t, enc.EncodeString(strings.Repeat("x", n)))
		}
		w.bool(true)
		w.bool(false)
		require.NoError(t, enc.EncodeBool(true))
		require.NoError(t, enc.EncodeBool(false))
	})
	require.Equal(t, want.Bytes(), got)
}

// A snapshot is read piece by piece; what is longer than one does not come apart.
func TestStreamIsReadPieceByPiece(t *testing.T) {
	text := strings.Repeat("€", MaxValue/3)
	b := encode(nil, func(w writer) {
		for i := range uint64(1_000) {
			w.uint(i << 20)
			w.string(text)
		}
	})
	require.Greater(t, len(b), 10*streamBuffer)
	r := newStreamReader(iotest.HalfReader(bytes.NewReader(b)))
	var first string
	for i := range uint64(1_000) {
		require.Equal(t, i<<20, r.uint())
		s := r.text(MaxValue, "text")
		require.Equal(t, text, s)
		if i == 0 {
			first = s
		}
	}
	require.Equal(t, text, first, "a text is good for longer than what was read")
	require.False(t, r.ensureBuffered(1))
	r.uint()
	require.ErrorIs(t, r.err, ErrMalformed)
}

// BenchmarkLibraryEntry does the work of BenchmarkEncodeEntry and BenchmarkDecodeEntry with the msgpack library.
func BenchmarkLibraryEntry(b *testing.B) {
	var e struct {
		Replica, Epoch, Renewal, Batch uint64
		At                             int64
		Acquires                       []struct {
			Op                  uint8
			Session, RequestSeq uint64
			Name                string
			Mode                uint8
			Wait                bool
			MaxWaiters          uint64
		}
	}
	batch := AppendEntry(nil, aBatch(64))[1:] // without the version
	require.NoError(b, msgpack.Unmarshal(batch, &e))
	var buf bytes.Buffer
	enc := msgpack.NewEncoder(&buf)
	enc.UseArrayEncodedStructs(true)
	enc.UseCompactInts(true)
	b.Run("encode", func(b *testing.B) {
		for i := 0; i < b.N; i += len(e.Acquires) {
			buf.Reset()
			require.NoError(b, enc.Encode(&e))
		}
		require.Equal(b, batch, buf.Bytes())
	})
	b.Run("decode", func(b *testing.B) {
		for i := 0; i < b.N; i += len(e.Acquires) {
			require.NoError(b, msgpack.Unmarshal(batch, &e))
		}
	})
}
