package remote

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

const (
	// maxProbe bounds a request for health or reflection, which has no more than the name of a service or a symbol.
	maxProbe = 64 << 10
	// maxBody bounds what is read of any request. connect reads a message that is too large to its end, to tell its size.
	maxBody = 2 * maxRequest
	// smallRequest is how many bytes of a request need no reservation. The longest name and value fit, even if JSON escapes
	// each byte, so large requests cannot starve renewals and releases. It is about what a connection costs anyway.
	smallRequest = 16 << 10
	// maxReserved bounds the bytes beyond that, over all requests of a handler.
	maxReserved = 4 * maxRequest
)

// A memoryLimit counts the bytes that the requests of one handler have reserved.
type memoryLimit struct{ reserved atomic.Int64 }

// A reservation is one request's share of a memoryLimit. It grows as bytes arrive, so a Content-Length alone reserves nothing.
type reservation struct {
	limit      *memoryLimit
	size, held int
}

// grow fails instead of waiting: an unread HTTP/2 stream would use up the flow-control window of its whole connection.
func (r *reservation) grow(n int) error {
	r.size += n
	more := r.size - smallRequest - r.held
	if more <= 0 {
		return nil
	}
	if r.limit.reserved.Add(int64(more)) > maxReserved {
		r.limit.reserved.Add(int64(-more))
		return fail(connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_BUSY,
			fmt.Errorf("too many large requests: those of more than %d bytes share %d bytes; retry later", smallRequest, maxReserved))
	}
	r.held += more
	return nil
}

func (r *reservation) release() {
	if r.held > 0 {
		r.limit.reserved.Add(int64(-r.held))
	}
	r.size, r.held = 0, 0
}

// readLimit bounds each message of a request, before and after decompression.
func readLimit(bytes int, memory *memoryLimit) connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithReadMaxBytes(bytes),
		connect.WithCodec(protoCodec{}),
		connect.WithCompression("gzip",
			func() connect.Decompressor { return &boundedGzip{limit: bytes, memory: reservation{limit: memory}} },
			func() connect.Compressor { return gzip.NewWriter(io.Discard) }),
	)
}

// A boundedGzip stops once a message is over the limit. connect would inflate the rest just to count it, which is up to 4 GB.
type boundedGzip struct {
	gzip   gzip.Reader
	limit  int
	memory reservation
}

var errInflated = errors.New("the rest was not decompressed")

func (z *boundedGzip) Read(p []byte) (int, error) {
	if z.memory.size > z.limit {
		return 0, errInflated
	}
	n, err := z.gzip.Read(p)
	if err := z.memory.grow(n); err != nil {
		return 0, err
	}
	return n, err
}

func (z *boundedGzip) Reset(r io.Reader) error { return z.gzip.Reset(r) }

// Close is called after each message.
func (z *boundedGzip) Close() error {
	z.memory.release()
	return z.gzip.Close()
}

// A protoCodec discards unknown fields. Otherwise a small compressed request could keep megabytes for as long as it waits.
type protoCodec struct{}

func (protoCodec) Name() string { return "proto" }

func (protoCodec) Marshal(m any) ([]byte, error) { return proto.Marshal(m.(proto.Message)) }

func (protoCodec) Unmarshal(b []byte, m any) error {
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m.(proto.Message))
}
