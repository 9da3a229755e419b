package remote

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// Frames are between the two ends, which may be of different versions of the library. Each stands behind its
// length, on a connection that was an HTTP request first.
const (
	path     = "/quorumlock.v1.Link"
	protocol = "quorumlock.v1"
	// maxRequest bounds what a client can make a replica read at once, and maxAnswer what a replica can make
	// a client read: its excerpt has all locks that the client holds.
	maxRequest = 4 << 20
	maxAnswer  = 1 << 30
	// A replica has thousands of links, and most frames are shorter than this.
	readAhead = 512
)

// A stream has one end of a link.
type stream struct {
	conn   io.Writer
	socket io.Closer
	r      *bufio.Reader
	max    uint32
	head   [4]byte // of the frame that is read
	out    []byte  // room for the frame that is written
}

func newStream(conn io.ReadWriteCloser, max uint32) *stream {
	return &stream{conn: conn, socket: socketOf(conn), r: bufio.NewReaderSize(conn, readAhead), max: max}
}

// socketOf returns the connection below TLS. Closing TLS itself writes an alert, which waits five seconds for a frozen peer. A link
// needs none, since frames have lengths.
func socketOf(conn io.Closer) io.Closer {
	if secure, ok := conn.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return conn
}

func (s *stream) Send(frame []byte) error {
	b := append(binary.BigEndian.AppendUint32(slices.Grow(s.out[:0], 4+len(frame)), uint32(len(frame))), frame...)
	if cap(b) <= readAhead {
		s.out = b
	}
	_, err := s.conn.Write(b)
	return err
}

func (s *stream) Receive() ([]byte, error) {
	if _, err := io.ReadFull(s.r, s.head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(s.head[:])
	if n > s.max {
		return nil, fmt.Errorf("frame of %d bytes, more than %d", n, s.max)
	}
	return appendFull(nil, s.r, int(n))
}

// appendFull appends the next n bytes of r to b. It allocates as they arrive, so a length alone takes little memory.
func appendFull(b []byte, r io.Reader, n int) ([]byte, error) {
	for n > 0 {
		have, step := len(b), min(n, max(3*len(b), 64<<10))
		b = slices.Grow(b, step)[:have+step]
		if _, err := io.ReadFull(r, b[have:]); err == io.EOF {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil {
			return nil, err
		}
		n -= step
	}
	return b, nil
}

func (s *stream) Close() { _ = s.socket.Close() }
