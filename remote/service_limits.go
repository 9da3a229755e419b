package remote

import (
	"compress/gzip"
	"errors"
	"io"

	"connectrpc.com/connect"
)

const (
	// maxProbe bounds a request for health or reflection, which has no more than the name of a service or a symbol.
	maxProbe = 64 << 10
	// maxBody bounds what is read of any request. connect reads a message that is too large to its end, to tell its size.
	maxBody = 2 * maxRequest
)

// readLimit bounds each message of a request, before and after decompression.
func readLimit(bytes int) connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithReadMaxBytes(bytes),
		connect.WithCompression("gzip",
			func() connect.Decompressor { return &boundedGzip{limit: bytes} },
			func() connect.Compressor { return gzip.NewWriter(io.Discard) }),
	)
}

// A boundedGzip stops once a message is over the limit. connect would inflate the rest just to count it, which is up to 4 GB.
type boundedGzip struct {
	gzip        gzip.Reader
	limit, read int
}

var errInflated = errors.New("the rest was not decompressed")

func (z *boundedGzip) Read(p []byte) (int, error) {
	if z.read > z.limit {
		return 0, errInflated
	}
	n, err := z.gzip.Read(p)
	z.read += n
	return n, err
}

func (z *boundedGzip) Reset(r io.Reader) error {
	z.read = 0
	return z.gzip.Reset(r)
}

func (z *boundedGzip) Close() error { return z.gzip.Close() }
