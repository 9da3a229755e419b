package remote

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// A link is the connection between a Go client and a replica. It starts as an HTTP request for linkPath, is upgraded to
// linkProtocol, and then carries frames with a 4-byte length prefix. The two ends may run different versions of the
// library.
const (
	linkPath     = "/quorumlock.v1.Link"
	linkProtocol = "quorumlock.v1"
	// maxRequestBytes bounds a frame from a client, and maxResponseBytes a frame from a replica. The latter is large
	// because one frame may list every lock that the client holds.
	maxRequestBytes  = 4 << 20
	maxResponseBytes = 1 << 30
	// readBufferSize is small because a replica has thousands of links. Most frames are shorter than this.
	readBufferSize = 512
	// maxReusedWriteBuffer is the size of the largest buffer that Send keeps. It is small for the same reason.
	maxReusedWriteBuffer = readBufferSize
)

// A stream is one end of a link. It implements link.Stream.
type stream struct {
	conn     io.Writer
	socket   io.Closer // the connection underneath TLS: see rawConn
	r        *bufio.Reader
	maxFrame uint32  // size of the largest frame that Receive accepts
	header   [4]byte // length prefix of the frame being read
	writeBuf []byte  // reused by Send for small frames
}

func newStream(conn io.ReadWriteCloser, maxFrame uint32) *stream {
	return &stream{conn: conn, socket: rawConn(conn), r: bufio.NewReaderSize(conn, readBufferSize), maxFrame: maxFrame}
}

// rawConn returns the connection underneath TLS, or conn itself. Closing a TLS connection writes an alert, which blocks
// for five seconds if the peer is frozen. A link needs no alert, since length prefixes reveal a truncated frame.
func rawConn(conn io.Closer) io.Closer {
	if secure, ok := conn.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return conn
}

func (s *stream) Send(frame []byte) error {
	b := append(binary.BigEndian.AppendUint32(slices.Grow(s.writeBuf[:0], 4+len(frame)), uint32(len(frame))), frame...)
	if cap(b) <= maxReusedWriteBuffer {
		s.writeBuf = b
	}
	_, err := s.conn.Write(b)
	return err
}

func (s *stream) Receive() ([]byte, error) {
	if _, err := io.ReadFull(s.r, s.header[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(s.header[:])
	if n > s.maxFrame {
		return nil, fmt.Errorf("frame of %d bytes, more than %d", n, s.maxFrame)
	}
	return readAndAppend(nil, s.r, int(n))
}

// readAndAppend appends the next n bytes of r to b. It grows b as the bytes arrive, so a length prefix alone cannot cause
// a large allocation.
func readAndAppend(b []byte, r io.Reader, n int) ([]byte, error) {
	for n > 0 {
		oldLen, chunk := len(b), min(n, max(3*len(b), 64<<10))
		b = slices.Grow(b, chunk)[:oldLen+chunk]
		if _, err := io.ReadFull(r, b[oldLen:]); err == io.EOF {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil {
			return nil, err
		}
		n -= chunk
	}
	return b, nil
}

func (s *stream) Close() { _ = s.socket.Close() }
