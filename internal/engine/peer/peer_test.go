package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const enough = testenv.Patience

const kindTest = FirstApplicationKind + 3

// node is one end of the tests' connections.
type node struct {
	*Transport
	addr    string
	book    *Store
	got     chan string
	refused chan *Rejection
}

type setup struct {
	host           *simnet.Host // nil for loopback
	listen         string
	faults         FaultInjector
	id             Identity
	book           *Store
	gated          bool
	tls            *Certificates
	secrets        []Secret
	allowPlaintext bool
	told           map[uint64]string
	logger         *slog.Logger
	dial           func(ctx context.Context, addr string) (net.Conn, error)
	show           func(context.Context) error
}

func (s setup) start(t testing.TB) *node {
	t.Helper()
	listen := func(address string) (net.Listener, error) { return net.Listen("tcp", address) }
	if s.host != nil {
		s.listen, listen, s.dial = ":7000", s.host.Listen, s.host.Dial
	}
	if s.listen == "" {
		s.listen = testenv.FreeAddresses(t, 1)[0] // stays reserved after Close: tests dial it, or listen there again
	}
	l, err := listen(s.listen)
	require.NoError(t, err)
	if s.book == nil {
		s.book, err = CreateStore(filepath.Join(testenv.MemoryDir(t), "peers.json"))
		require.NoError(t, err)
	}
	if s.id.Cluster == "" {
		s.id.Cluster = "test"
	}
	if s.id.DiskID == (DiskID{}) {
		s.id.DiskID = DiskID{byte(s.id.Replica)}
	}
	s.id.Address = l.Addr().String()
	n := &node{addr: s.id.Address, book: s.book, got: make(chan string, 10_000), refused: make(chan *Rejection, 100)}
	if s.logger == nil {
		s.logger = slog.New(slog.DiscardHandler)
	}
	n.Transport = New(Config{
		Auth:                Auth{Secrets: s.secrets, Certificates: s.tls, AllowPlaintext: s.allowPlaintext},
		ConfiguredAddresses: func(id uint64) []string { return []string{s.told[id]} },
		Self:                s.id,
		Store:               s.book,
		Listener:            l,
		Receive: func(from uint64, kind Kind, payload []byte) error {
			if kind != kindTest {
				return fmt.Errorf("kind %d", kind)
			}
			n.got <- fmt.Sprintf("%d:%s", from, payload)
			return nil
		},
		OnRejected:  func(r *Rejection) { n.refused <- r },
		Logger:      s.logger,
		Faults:      s.faults,
		Network:     Network{Dial: s.dial},
		BeforeHello: s.show,
	})
	if !s.gated {
		n.Open()
	}
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return n
}

func (n *node) dial(t testing.TB, id uint64, to *node) (*Conn, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	return n.Dial(ctx, id, to.addr)
}

// say has a link send a message, also if the machine is so busy that a try to connect takes too long.
func say(t testing.TB, l *Link, message string) {
	t.Helper()
	late := time.After(enough)
	for !l.Send(t.Context(), kindTest, []byte(message)) {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-late:
			t.Fatal("the link does not connect")
		}
	}
}

func receive[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(enough):
		t.Fatalf("nothing arrived within %v", enough)
		panic("unreachable")
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestMessages(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	c, err := a.dial(t, 2, b)
	require.NoError(t, err)
	for _, size := range []int{0, 1, maxCopyLen, maxCopyLen + 1, minBufferGrowth, 5 << 20} {
		payload := bytes.Repeat([]byte{'x'}, size)
		require.NoError(t, c.Send(kindTest, payload))
		require.True(t, receive(t, b.got) == "1:"+string(payload), "payload of %d bytes", size)
	}
	require.Equal(t, a.addr, b.book.Address(1))
	require.Equal(t, b.addr, a.book.Address(2))
}

func TestIPv6(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("no IPv6 loopback here")
	} else {
		_ = l.Close()
	}
	a := setup{id: Identity{Replica: 1}, listen: "[::1]:0"}.start(t)
	b := setup{id: Identity{Replica: 2}, listen: "[::1]:0"}.start(t)
	c, err := a.dial(t, 2, b)
	require.NoError(t, err)
	require.NoError(t, c.Send(kindTest, []byte("hi")))
	require.Equal(t, "1:hi", receive(t, b.got))
}

func TestRefusals(t *testing.T) {
	tests := []struct {
		name string
		id   Identity // of the dialler; the other is replica 2 of initial members 7
		dial uint64
		code Code
	}{
		{"another cluster", Identity{Replica: 1, Cluster: "other"}, 2, CodeWrongCluster},
		{"another replica dialled", Identity{Replica: 1}, 3, CodeWrongReplica},
		{"the same replica", Identity{Replica: 2}, 2, CodeWrongReplica},
		{"other initial members", Identity{Replica: 1, MembersHash: 8}, 2, CodeBootstrapMismatch},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a := setup{id: tt.id}.start(t)
			b := setup{id: Identity{Replica: 2, MembersHash: 7}}.start(t)
			_, err := a.dial(t, tt.dial, b)
			var r *Rejection
			require.ErrorAs(t, err, &r)
			require.Equal(t, tt.code, r.Code)
			require.EqualValues(t, 2, r.By)
			require.Equal(t, r, receive(t, a.refused))
			require.Empty(t, b.book.withKnownPeers(nil), "a refused replica must not be put on record")
		})
	}
}

// Who answers as another replica than was dialled is refused, though all else that it says
// is right, and neither of the two is put on record: what was meant for one must not be
// counted as if the other had said it.
func TestAnotherReplicaAnswers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	said := make(chan *Rejection, 1)
	go func() {
		defer close(said)
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		var buf []byte
		if _, _, err := readFrame(conn, maxHandshakeFrame, &buf); err != nil {
			return
		}
		other := hello{Identity: Identity{Cluster: "test", Replica: 3, DiskID: DiskID{3}, Address: l.Addr().String(), Epoch: 1}, to: 1}
		if writeFrame(conn, kindWelcome, other.encode(), new([]byte)) != nil {
			return
		}
		if kind, payload, err := readFrame(conn, maxHandshakeFrame, &buf); err == nil && kind == kindReject {
			if r, err := decodeRejection(payload); err == nil {
				said <- r
			}
		}
	}()
	a := setup{id: Identity{Replica: 1}}.start(t)
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	_, err = a.Dial(ctx, 2, l.Addr().String())
	var r *Rejection
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongReplica, r.Code)
	require.EqualValues(t, 1, r.By)
	require.ErrorContains(t, err, "replica 3 answered in place of 2")
	require.Empty(t, a.book.withKnownPeers(nil))
	r.clusterRelation = undecided // which is added as it is sent
	require.Equal(t, r, receive(t, said))
	require.Empty(t, a.refused, "it is not this one that is refused")
}

func TestJoinedReplicaHasNoInitialMembers(t *testing.T) {
	a := setup{id: Identity{Replica: 6}}.start(t)
	b := setup{id: Identity{Replica: 2, MembersHash: 7}}.start(t)
	_, err := a.dial(t, 2, b)
	require.NoError(t, err)
}

// A replica that was seen with one storage is refused with any other, whoever
// dials, and across restarts of those who saw it.
func TestWiped(t *testing.T) {
	seen := setup{id: Identity{Replica: 1, DiskID: DiskID{1}}}.start(t)
	path := filepath.Join(testenv.MemoryDir(t), "peers.json")
	store, err := CreateStore(path)
	require.NoError(t, err)
	peer := setup{id: Identity{Replica: 2}, book: store}.start(t)
	_, err = seen.dial(t, 2, peer)
	require.NoError(t, err)
	require.NoError(t, seen.Close())
	require.NoError(t, peer.Close())

	store, err = OpenStore(path)
	require.NoError(t, err)
	peer = setup{id: Identity{Replica: 2}, book: store}.start(t)
	wiped := setup{id: Identity{Replica: 1, DiskID: DiskID{99}}}.start(t)

	_, err = wiped.dial(t, 2, peer)
	var r *Rejection
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
	require.Equal(t, r, receive(t, wiped.refused))

	_, err = peer.dial(t, 1, wiped)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
	require.Equal(t, CodeWrongOrStaleDisk, receive(t, wiped.refused).Code, "the wiped one learns of it when it is dialled, too")
	require.Empty(t, peer.refused)
}

// What one replica has seen, those who greet it know: a wiped replica cannot
// start anew with the others.
func TestHearsay(t *testing.T) {
	first := setup{id: Identity{Replica: 1, DiskID: DiskID{1}}}.start(t)
	saw := setup{id: Identity{Replica: 2}}.start(t)
	never := setup{id: Identity{Replica: 3}}.start(t)
	_, err := first.dial(t, 2, saw)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	_, err = saw.dial(t, 3, never)
	require.NoError(t, err)

	wiped := setup{id: Identity{Replica: 1, DiskID: DiskID{99}}}.start(t)
	_, err = wiped.dial(t, 3, never)
	var r *Rejection
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
}

// The record is on disk before a connection carries anything.
func TestRecordBeforeMessage(t *testing.T) {
	dir := t.TempDir()
	store, err := CreateStore(filepath.Join(dir, "peers.json"))
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(dir)) // nothing can be written any more
	a := setup{id: Identity{Replica: 1}}.start(t)
	said, logger := newWarnings()
	b := setup{id: Identity{Replica: 2}, book: store, logger: logger}.start(t)
	_, err = a.dial(t, 2, b)
	require.Error(t, err)
	_, err = b.dial(t, 1, a)
	require.Error(t, err)
	require.Equal(t, 1, strings.Count(said.String(), "the record of the peer cannot be written"), said.String())
}

func TestBookDamaged(t *testing.T) {
	path := filepath.Join(testenv.MemoryDir(t), "peers.json")
	_, err := OpenStore(path)
	require.ErrorIs(t, err, ErrStoreDamaged)
	for _, content := range []string{"", "{", `{"format":2}`, `{"format":1,"peers":[{"replica":1,"storage":"zz"}]}`,
		`{"format":1,"peers":[{"replica":0,"storage":"00000000000000000000000000000001"}]}`} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		_, err := OpenStore(path)
		require.ErrorIs(t, err, ErrStoreDamaged, content)
	}
}

func TestGate(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}, gated: true}.start(t)
	c, err := a.dial(t, 2, b) // greetings are answered
	require.NoError(t, err)
	require.NoError(t, c.Send(kindTest, []byte("early")))
	select {
	case m := <-b.got:
		t.Fatalf("%q passed a closed gate", m)
	case <-time.After(50 * time.Millisecond):
	}
	b.Open()
	require.Equal(t, "1:early", receive(t, b.got))
}

// frameWith builds a frame by hand.
func frameWith(kind Kind, size uint32, sum uint32, payload []byte) []byte {
	b := []byte{magic0, magic1, frameVersion, byte(kind)}
	b = binary.BigEndian.AppendUint32(b, size)
	b = binary.BigEndian.AppendUint32(b, sum)
	return append(b, payload...)
}

// Whatever a stranger sends, it is turned away, and the port goes on.
func TestGarbage(t *testing.T) {
	b := setup{id: Identity{Replica: 2}}.start(t)
	for name, bytes := range map[string][]byte{
		"http":          []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
		"zeros":         make([]byte, 4096),
		"huge":          frameWith(kindHello, 0xffffffff, 0, make([]byte, 100)),
		"long greeting": frameWith(kindHello, maxHandshakeFrame+1, 0, make([]byte, 100)),
		"bad sum":       frameWith(kindHello, 4, 1, []byte("abcd")),
		"no greeting":   frameWith(kindTest, 0, 0x0, nil),
		"newer framing": {magic0, magic1, 9, byte(kindHello), 0, 0, 0, 0, 0, 0, 0, 0},
		"refuse first":  frameWith(kindReject, 0, 0, nil),
		"welcome first": frameWith(kindWelcome, 0, 0, nil),
	} {
		t.Run(name, func(t *testing.T) {
			conn, err := net.Dial("tcp", b.addr)
			require.NoError(t, err)
			defer func() { _ = conn.Close() }()
			_, _ = conn.Write(bytes)
			require.NoError(t, conn.SetReadDeadline(time.Now().Add(enough)))
			_, err = io.Copy(io.Discard, conn)
			require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "the connection stays open")
		})
	}
	a := setup{id: Identity{Replica: 1}}.start(t)
	_, err := a.dial(t, 2, b)
	require.NoError(t, err)
}

// A header that claims a lot costs nothing until the bytes come.
func TestClaimedLength(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 10 {
		c, err := a.dial(t, 2, b)
		require.NoError(t, err)
		_, err = c.raw.Write(frameWith(kindTest, MaxPayload, 0, make([]byte, 1000)))
		require.NoError(t, err)
		// The answer to a second greeting shows that nothing hangs.
		d, err := a.dial(t, 2, b)
		require.NoError(t, err)
		d.Close()
	}
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(32<<20))
}

func TestStrangersAreBounded(t *testing.T) {
	b := setup{id: Identity{Replica: 2}}.start(t)
	started := time.Now()
	var silent []net.Conn
	for range maxHandshaking + 20 {
		conn, err := net.Dial("tcp", b.addr)
		require.NoError(t, err)
		silent = append(silent, conn)
	}
	defer func() {
		for _, c := range silent {
			_ = c.Close()
		}
	}()
	// The first ones had to make way at once, without a greeting's deadline.
	require.NoError(t, silent[0].SetReadDeadline(started.Add(BaseTimeout(0)*maxHandshakeFactor/2)))
	_, err := silent[0].Read(make([]byte, 1))
	require.Error(t, err)
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
	a := setup{id: Identity{Replica: 1}}.start(t)
	_, err = a.dial(t, 2, b)
	require.NoError(t, err, "a replica gets in beside %d silent strangers", maxHandshaking)
}

func TestInboundIsBounded(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	first, err := a.dial(t, 2, b)
	require.NoError(t, err)
	require.NoError(t, first.Send(kindTest, []byte("x")))
	receive(t, b.got) // dial may return before b has registered the connection
	for range maxInbound {
		c, err := a.dial(t, 2, b)
		require.NoError(t, err)
		require.NoError(t, c.Send(kindTest, []byte("x")))
		receive(t, b.got)
	}
	late := time.After(enough)
	for first.Send(kindTest, []byte("x")) == nil {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-late:
			t.Fatal("one too many is still open")
		}
	}
}

// failing fails Accept some times, as a process out of descriptors does.
type failing struct {
	net.Listener
	mu   sync.Mutex
	left int
}

func (f *failing) Accept() (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.left > 0 {
		f.left--
		return nil, errors.New("accept: too many open files")
	}
	return f.Listener.Accept()
}

func TestAcceptGoesOn(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	store, err := CreateStore(filepath.Join(testenv.MemoryDir(t), "peers.json"))
	require.NoError(t, err)
	b := New(Config{
		Self:       Identity{Cluster: "test", Replica: 2, DiskID: DiskID{2}},
		Store:      store,
		Listener:   &failing{Listener: l, left: 5},
		Receive:    func(uint64, Kind, []byte) error { return nil },
		OnRejected: func(*Rejection) {},
		Logger:     slog.New(slog.DiscardHandler),
	})
	defer func() { _ = b.Close() }()
	a := setup{id: Identity{Replica: 1}}.start(t)
	_, err = a.dial(t, 2, &node{addr: l.Addr().String()})
	require.NoError(t, err)
}

func TestDialEnds(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = silent.Close() }()
	a := setup{id: Identity{Replica: 1}}.start(t)

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
	defer cancel()
	_, err = a.Dial(ctx, 2, silent.Addr().String())
	require.Error(t, err)

	done := make(chan error)
	go func() {
		_, err := a.Dial(context.Background(), 2, silent.Addr().String())
		done <- err
	}()
	conn, err := silent.Accept() // the one that timed out, or the present one
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()
	require.NoError(t, a.Close())
	require.Error(t, receive(t, done))
	_, err = a.Dial(context.Background(), 2, silent.Addr().String())
	require.Error(t, err)
}

// route has one address for each replica.
type route map[uint64]string

func (r route) Address(id uint64) string { return r[id] }
func (r route) Failed(uint64, string)    {}

func TestLinkMendsItself(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	to := route{2: b.addr}
	link := a.Link(2, to)
	defer link.Close()
	say(t, link, "one")
	require.Equal(t, "1:one", receive(t, b.got))
	require.NoError(t, b.Close())
	link.Send(t.Context(), kindTest, []byte("lost"))

	b = setup{id: Identity{Replica: 2}}.start(t)
	to[2] = b.addr // it moved
	late := time.After(enough)
	for {
		link.Send(t.Context(), kindTest, []byte("two"))
		select {
		case m := <-b.got:
			require.Equal(t, "1:two", m)
			return
		case <-time.After(5 * time.Millisecond):
		case <-late:
			t.Fatal("the link did not come back")
		}
	}
}

// A vanishing connection takes what is written to it, also when nobody is there any more:
// the other's address is gone with it, and so nothing comes back.
type vanishing struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

func (v *vanishing) Write(b []byte) (int, error) {
	select {
	case <-v.closed:
		return 0, net.ErrClosed
	default:
		_, _ = v.Conn.Write(b)
		return len(b), nil
	}
}

func (v *vanishing) Close() error {
	v.once.Do(func() { close(v.closed) })
	return v.Conn.Close()
}

// Who ends says so, and a link that has nothing to send hears it all the same: its next
// message goes to where the other is now.
func TestLinkHearsTheEnd(t *testing.T) {
	dialed := make(chan *vanishing, 100)
	a := setup{id: Identity{Replica: 1}, dial: func(ctx context.Context, addr string) (net.Conn, error) {
		raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		v := &vanishing{Conn: raw, closed: make(chan struct{})}
		dialed <- v
		return v, nil
	}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	to := route{2: b.addr}
	link := a.Link(2, to)
	defer link.Close()
	say(t, link, "one")
	require.Equal(t, "1:one", receive(t, b.got))
	for len(dialed) > 1 {
		<-dialed // it took too long
	}
	require.NoError(t, b.Close())
	receive(t, receive(t, dialed).closed)

	b = setup{id: Identity{Replica: 2}}.start(t)
	to[2] = b.addr
	say(t, link, "two") // it pauses between two connections
	require.Equal(t, "1:two", receive(t, b.got))
}

func TestProbe(t *testing.T) {
	a := setup{id: Identity{Replica: 1, MembersHash: 7}}.start(t)
	b := setup{id: Identity{Replica: 2, MembersHash: 7}}.start(t)
	c := setup{id: Identity{Replica: 3, MembersHash: 8}}.start(t)
	removed := setup{id: Identity{Replica: 4}}.start(t)
	require.NoError(t, removed.Close())
	welcome, rejections := a.Probe(t.Context(), map[uint64]string{1: a.addr, 2: b.addr, 3: c.addr, 4: removed.addr})
	require.Equal(t, []uint64{2}, welcome)
	require.Len(t, rejections, 1)
	require.Equal(t, CodeBootstrapMismatch, rejections[0].Code)
}

func TestMeet(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	a.Announce([]uint64{1, 2}, route{1: a.addr, 2: b.addr})
	late := time.After(enough)
	for b.book.Address(1) == "" {
		select {
		case <-late:
			t.Fatal("never met")
		case <-time.After(time.Millisecond):
		}
	}
}

func TestFaults(t *testing.T) {
	f := lab.NewPeerFaults(1)
	a := setup{id: Identity{Replica: 1}, faults: f}.start(t)
	b := setup{id: Identity{Replica: 2}, faults: f}.start(t)
	ab, err := a.dial(t, 2, b)
	require.NoError(t, err)
	ba, err := b.dial(t, 1, a)
	require.NoError(t, err)
	// passes tells what arrives of one message each way; a mark behind it,
	// sent in health, shows that nothing else is on the way.
	passes := func() (atob, btoa int) {
		require.NoError(t, ab.Send(kindTest, []byte("m")))
		require.NoError(t, ba.Send(kindTest, []byte("m")))
		require.NoError(t, ab.write(kindTest, []byte("end")))
		require.NoError(t, ba.write(kindTest, []byte("end")))
		for receive(t, b.got) != "1:end" {
			atob++
		}
		for receive(t, a.got) != "2:end" {
			btoa++
		}
		return atob, btoa
	}
	check := func(wantAB, wantBA int) {
		t.Helper()
		atob, btoa := passes()
		require.Equal(t, []int{wantAB, wantBA}, []int{atob, btoa})
	}
	check(1, 1)
	f.CutOneWay(1, 2)
	check(0, 1)
	_, err = b.dial(t, 1, a)
	require.ErrorIs(t, err, lab.ErrCut, "a connection takes both directions")
	require.ErrorIs(t, ab.SendReliable(kindTest, nil), lab.ErrCut)
	f.Heal()
	f.Cut(2, 1)
	check(0, 0)
	f.Heal()
	f.Isolate(2)
	check(0, 0)
	f.Heal()
	check(1, 1)
	f.Chaos(0, 1, 0)
	check(2, 2)
	f.Chaos(1, 0, 0)
	check(0, 0)
	f.Chaos(0, 0, 20*time.Millisecond)
	payload := []byte("late")
	require.NoError(t, ab.Send(kindTest, payload))
	copy(payload, "XXXX") // the sender reuses its buffer
	require.Equal(t, "1:late", receive(t, b.got))
}

func TestCloseWhileSending(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	var wg sync.WaitGroup
	for range 10 {
		link := a.Link(2, route{2: b.addr})
		wg.Go(func() {
			defer link.Close()
			for a.ctx.Err() == nil {
				link.Send(a.ctx, kindTest, []byte("x"))
			}
		})
	}
	for range 1000 {
		receive(t, b.got)
	}
	wg.Go(func() {
		for range b.got {
		}
	})
	require.NoError(t, b.Close())
	require.NoError(t, a.Close())
	close(b.got)
	wg.Wait()
}

func FuzzHello(f *testing.F) {
	h := hello{Identity: Identity{Cluster: "c", Replica: 3, DiskID: DiskID{1}, Address: "a:1"}, to: 4, peerDisks: []peerDisk{{replica: 1, diskID: DiskID{2}}}}
	f.Add(h.encode())
	f.Add([]byte{})
	h.Zone, h.NoVote, h.removed = "z", true, []uint64{7}
	h.Members, h.Bootstrapped, h.ElectionTimeout = []uint64{1, 3}, true, time.Second
	h.addressGossip = []gossip{{replica: 5, sinceContact: -1, advertisement: advertisement{epoch: 1, addressVersion: 2, address: "b:1", zone: "y", noVote: true}}}
	f.Add(h.encode())
	h.Epoch, h.Incarnation, h.peerDisks[0].boot = 4, 44, Boot{3, 33}
	h.History = BootHistory{CompleteFrom: 1, Legacy: true}.Next(Boot{1, 11}).Next(h.boot())
	f.Add(h.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, _, err := decodeHello(b)
		if err != nil {
			return
		}
		h.isOlder = false // encode always adds the flags
		again, _, err := decodeHello(h.encode())
		require.NoError(t, err)
		require.Equal(t, h, again)
	})
}

func FuzzRefusal(f *testing.F) {
	f.Add((&Rejection{Code: CodeWrongOrStaleDisk, By: 7, Text: "why"}).encode())
	f.Add((&Rejection{Code: CodeBootstrapMismatch, By: 7, Text: "why", Members: []uint64{1, 7}, Bootstrapped: true}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRejection(b)
		if err != nil {
			return
		}
		again, err := decodeRejection(r.encode())
		require.NoError(t, err)
		require.Equal(t, r, again)
	})
}

func FuzzFrame(f *testing.F) {
	var out bytes.Buffer
	require.NoError(f, writeFrame(&out, kindTest, []byte("payload"), new([]byte)))
	f.Add(out.Bytes())
	f.Add(frameWith(kindTest, 1<<31, 0, nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var buf []byte
		kind, payload, err := readFrame(bytes.NewReader(b), MaxPayload, &buf)
		if err != nil {
			return
		}
		var out bytes.Buffer
		require.NoError(t, writeFrame(&out, kind, payload, new([]byte)))
		require.True(t, bytes.HasPrefix(b, out.Bytes()))
	})
}

// Of whoever is connected, a replica knows which level it speaks, and of nobody else: one
// that comes back may speak another.
func TestLevels(t *testing.T) {
	b := setup{id: Identity{Replica: 2, Level: 3}}.start(t)
	require.Empty(t, b.Levels())
	greet := func(id uint64, level byte) *Conn {
		a := setup{id: Identity{Replica: id, Level: level}}.start(t)
		c, err := a.dial(t, 2, b)
		require.NoError(t, err)
		require.NoError(t, c.Send(kindTest, nil))
		receive(t, b.got)
		require.Empty(t, a.Levels(), "it greeted, and was not greeted")
		require.EqualValues(t, 3, a.LastLevel(2), "but it has heard")
		return c
	}
	one := greet(1, 7)
	require.Equal(t, map[uint64]byte{1: 7}, b.Levels())
	greet(4, 0)
	require.Equal(t, map[uint64]byte{1: 7, 4: 0}, b.Levels())
	one.Close()
	require.Eventually(t, func() bool { return len(b.Levels()) == 1 }, enough, time.Millisecond)
	require.EqualValues(t, 7, b.LastLevel(1), "as it said last")
	require.Zero(t, b.LastLevel(5))
}

func TestBytesOfANewerVersionAreIgnored(t *testing.T) {
	h := hello{Identity: Identity{Cluster: "c", Replica: 3, DiskID: DiskID{1}, Address: "a:1", Groups: 2, Level: 9}, to: 4}
	b := h.encode()
	got, _, err := decodeHello(b)
	require.NoError(t, err)
	require.Equal(t, h, got)
	got, _, err = decodeHello(append(b, "of a newer version"...))
	require.NoError(t, err)
	require.EqualValues(t, 9, got.Level)

	r := &Rejection{Code: CodeBootstrapMismatch, By: 1, Text: "why"}
	b = r.encode()
	for _, b := range [][]byte{b, b[:len(b)-1], b[:len(b)-4], append(b, "of a newer version"...)} {
		got, err := decodeRejection(b)
		require.NoError(t, err)
		require.Equal(t, r, got)
	}
}
