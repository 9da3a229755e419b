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
	// maxHealthRequest bounds the size of a health or reflection request, which contains only a service or symbol name.
	maxHealthRequest = 64 << 10
	// maxBody bounds the bytes read from any request body. Without it, connect would read an oversized message to the
	// end just to report its size.
	maxBody = 2 * maxRequestBytes
	// smallRequest is the number of bytes that a request may use without counting against maxReserved. A request with
	// the longest lock name and value fits, even if JSON escapes every byte, so large requests cannot starve session
	// renewals and lock releases. It is about the memory that a connection costs anyway.
	smallRequest = 16 << 10
	// maxReserved bounds the total bytes that all requests of a handler may reserve beyond smallRequest.
	maxReserved = 4 * maxRequestBytes
)

// A memoryLimit counts the bytes that the requests of one handler have reserved.
type memoryLimit struct{ reserved atomic.Int64 }

// A reservation is one request's share of a memoryLimit. It grows as bytes arrive, so a Content-Length alone reserves
// nothing.
type reservation struct {
	shared         *memoryLimit
	size, reserved int // bytes read so far, and how many of them count against the shared limit
}

// grow accounts for n more bytes. If the limit is reached it fails instead of waiting, because an unread HTTP/2 stream
// would use up the flow-control window of its whole connection.
func (r *reservation) grow(n int) error {
	r.size += n
	extra := r.size - smallRequest - r.reserved
	if extra <= 0 {
		return nil
	}
	if r.shared.reserved.Add(int64(extra)) > maxReserved {
		r.shared.reserved.Add(int64(-extra))
		return newConnectError(connect.CodeResourceExhausted, quorumlockv1.Failure_REASON_BUSY,
			fmt.Errorf("too many large requests: those of more than %d bytes share %d bytes; retry later", smallRequest, maxReserved))
	}
	r.reserved += extra
	return nil
}

func (r *reservation) release() {
	if r.reserved > 0 {
		r.shared.reserved.Add(int64(-r.reserved))
	}
	r.size, r.reserved = 0, 0
}

// boundedDecoding returns an option that bounds the size of each request message, both before and after decompression.
// It charges decompressed bytes to shared, and installs a protobuf codec that discards unknown fields.
func boundedDecoding(maxMessageSize int, shared *memoryLimit) connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithReadMaxBytes(maxMessageSize),
		connect.WithCodec(protoCodec{}),
		connect.WithCompression("gzip",
			func() connect.Decompressor {
				return &boundedGzip{maxSize: maxMessageSize, memory: reservation{shared: shared}}
			},
			func() connect.Compressor { return gzip.NewWriter(io.Discard) }),
	)
}

// A boundedGzip is a decompressor that stops once a message exceeds the limit. connect would otherwise inflate the
// rest, up to 4 GB, just to report its size.
type boundedGzip struct {
	gzip    gzip.Reader
	maxSize int
	memory  reservation
}

var errDecompressLimit = errors.New("the message exceeds the size limit, so decompression was stopped")

func (z *boundedGzip) Read(p []byte) (int, error) {
	if z.memory.size > z.maxSize {
		return 0, errDecompressLimit
	}
	n, err := z.gzip.Read(p)
	if err := z.memory.grow(n); err != nil {
		return 0, err
	}
	return n, err
}

func (z *boundedGzip) Reset(r io.Reader) error { return z.gzip.Reset(r) }

// Close releases the reservation. connect calls it after each message.
func (z *boundedGzip) Close() error {
	z.memory.release()
	return z.gzip.Close()
}

// A protoCodec is a protobuf codec that discards unknown fields. Otherwise a small compressed request could pin
// megabytes for as long as the call waits.
type protoCodec struct{}

func (protoCodec) Name() string { return "proto" }

func (protoCodec) Marshal(m any) ([]byte, error) { return proto.Marshal(m.(proto.Message)) }

func (protoCodec) Unmarshal(b []byte, m any) error {
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m.(proto.Message))
}
