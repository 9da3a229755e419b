package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

// The frames between engines.
const (
	kindBatch    = peer.KindUser     // a raftpb.MessageBatch
	kindChunk    = peer.KindUser + 1 // a raftpb.Chunk: a part of a snapshot
	kindProposal = peer.KindUser + 2 // an entry for the first group's log, from a replica that follows

	kindGroupProposal = peer.KindUser + 3 // one for another group's: the shard's id, and the entry

	kindGoodbye = peer.KindUser + 4 // the sender ends: its epoch
	kindAccount = peer.KindUser + 5 // when the sender, which leads, heard each voter last: see account
	kindRemoved = peer.KindUser + 6 // the ids of the shards that the receiver was removed from
	kindDelays  = peer.KindUser + 7 // how slow the sender is: raft.Delays in JSON

	kindSnapshotNotice = peer.KindUser + 8 // the sender is still transferring a snapshot to the receiver: empty
	kindCompactBatch   = peer.KindUser + 9 // the messages of a batch: see marshalCompact
)

var (
	errIsolated = errors.New("isolated: a peer refuses this replica")
	errForged   = errors.New("a message that its sender could not send")
)

// carrier is the engine's transport over a peer.Transport, whose owner is the
// replica: the engine only starts and stops to use it.
type carrier struct {
	self   uint64
	shards uint64 // how many there are: numbered from 1
	peers  *peer.Transport
	dir    *registry
	logger *slog.Logger
	first  func(complaint string) bool // whether it is to be logged
	feeder feeder
	echo   echo
	ties   tieBreaker

	snapshots snapshotTransfers
	notices   snapshotNotices

	deployment uint64 // how the engine knows its cluster

	// isolated is set once a peer has refused this replica as wiped. Others may
	// not know, so that it must keep itself from voting and acknowledging.
	isolated atomic.Bool

	log     *raftlog.Store // there before the gate of the peer.Transport opens
	refused func(*peer.Refusal)

	message  raftio.MessageHandler
	chunk    raftio.ChunkHandler
	proposed func(shard uint64, tagged []byte) // must not block, nor keep what it is given
	departs  func(replica, epoch uint64)       // nor this
	accounts func(from uint64, text []byte) error
	delays   func(from uint64, text []byte) error
	observe  func(raftpb.MessageBatch) // sees what the engine is about to hear, and must not keep it; may be nil

	account atomic.Pointer[[]byte] // that followers are to be sent; nil while another replica leads
}

var (
	_ config.TransportFactory = (*carrier)(nil)
	_ raftio.ITransport       = (*carrier)(nil)
)

// Create takes the engine's handlers. They are there before the gate of the
// peer.Transport opens, and so before receive runs.
func (w *carrier) Create(conf config.NodeHostConfig, m raftio.MessageHandler, c raftio.ChunkHandler) raftio.ITransport {
	w.message, w.chunk, w.deployment = m, c, conf.DeploymentID
	return w
}

// Validate is asked about the addresses in NodeHostConfig, which Options has
// checked.
func (w *carrier) Validate(string) bool { return true }

func (w *carrier) Name() string { return "quorumlock" }
func (w *carrier) Start() error { return nil }
func (w *carrier) Close() error { return nil }

// known reports whether there is such a shard.
func (w *carrier) known(shard uint64) bool { return shard >= 1 && shard <= w.shards }

// receive takes what replica from sent.
func (w *carrier) receive(from uint64, kind peer.Kind, payload []byte) error {
	if w.isolated.Load() {
		return errIsolated
	}
	switch kind {
	case kindBatch, kindCompactBatch:
		batch, err := w.decodeBatch(from, kind, payload)
		if err != nil {
			return err
		}
		if refusal := w.forgot(batch); refusal != nil {
			w.isolated.Store(true)
			w.refused(refusal)
			return errIsolated
		}
		w.echo.heard(batch)
		if w.observe != nil {
			w.observe(batch)
		}
		if batch = w.feeder.received(w.ties.received(batch)); len(batch.Requests) > 0 {
			return w.handOver(from, "a batch", func() error { w.message(batch); return nil })
		}
	case kindProposal:
		if len(payload) <= tagLen || len(payload) > maxEntry+tagLen {
			return errForged
		}
		w.proposed(shardOf(0), payload)
	case kindGroupProposal:
		if len(payload) <= 8+tagLen || len(payload) > 8+maxEntry+tagLen || !w.known(binary.BigEndian.Uint64(payload)) {
			return errForged
		}
		w.proposed(binary.BigEndian.Uint64(payload), payload[8:])
	case kindGoodbye:
		if len(payload) < 8 {
			return errForged
		}
		w.departs(from, binary.BigEndian.Uint64(payload))
	case kindAccount:
		return w.accounts(from, payload)
	case kindDelays:
		return w.delays(from, payload)
	case kindSnapshotNotice:
		w.notices.receive(w.feeder.election)
	case kindRemoved:
		return w.receiveRemovals(payload)
	case kindChunk:
		var chunk raftpb.Chunk
		if err := decode(func() error { return chunk.Unmarshal(payload) }); err != nil {
			return err
		}
		rule := implausibleChunk(&chunk)
		if chunk.From != from || chunk.ReplicaID != w.self || !w.known(chunk.ShardID) {
			rule = ruleAddressed
		}
		if rule != "" {
			return w.forged(from, "part of a snapshot", rule)
		}
		return w.handOver(from, "part of a snapshot", func() error { return w.storeChunk(chunk) })
	}
	return nil // other kinds are a newer version's
}

// storeChunk gives the engine a chunk. An error closes the connection, and the sender then repeats the snapshot. So the last
// chunk is acknowledged even if the engine declines it, as it does when it has that snapshot already. After an acknowledgement
// the leader probes the follower's log, and learns whether the snapshot is still needed.
func (w *carrier) storeChunk(chunk raftpb.Chunk) error {
	switch stored := w.chunk(chunk); {
	case stored:
	case !chunk.IsLastChunk():
		return errors.New("the engine declined a part of a snapshot")
	case w.first(fmt.Sprint(chunk.From, " snapshot discarded")):
		w.logger.Warn("snapshot discarded: it is a duplicate, is damaged, or arrived too slowly", "peer", chunk.From)
	}
	w.snapshots.received(&chunk)
	return nil
}

// decodeBatch refuses what would have the engine do as if it had said it itself,
// or as if another replica had.
func (w *carrier) decodeBatch(from uint64, kind peer.Kind, payload []byte) (raftpb.MessageBatch, error) {
	var batch raftpb.MessageBatch
	err := decode(func() (err error) {
		if kind == kindBatch {
			return batch.Unmarshal(payload)
		}
		// The engine registers a sender only if it has an address, which the registry ignores.
		batch = raftpb.MessageBatch{DeploymentId: w.deployment, SourceAddress: "peer", BinVer: raftio.TransportBinVersion}
		batch.Requests, err = unmarshalCompact(payload, from, w.self)
		return err
	})
	if err != nil {
		return batch, err
	}
	for i := range batch.Requests {
		m := &batch.Requests[i]
		rule := implausible(m)
		if m.From != from || m.To != w.self || !w.known(m.ShardID) {
			rule = ruleAddressed
		}
		if rule != "" {
			return batch, w.forged(from, fmt.Sprintf("%s (%d)", m.Type, int32(m.Type)), rule)
		}
	}
	return batch, nil
}

const ruleAddressed = "a message is from its sender, to this replica, of a group that exists"

const rulePanics = "the engine does not panic over a message"

// handOver gives the engine what passed the rules. A panic here, not in a goroutine of the
// engine's, ends no more than the connection.
func (w *carrier) handOver(from uint64, kind string, call func() error) error {
	var declined error
	if err := sheltered(func() error { declined = call(); return nil }); err != nil {
		return fmt.Errorf("%w: %w", w.forged(from, kind, rulePanics), err)
	}
	return declined
}

// forged says aloud what a peer did, once a minute for each peer and rule: it can connect
// again at once.
func (w *carrier) forged(from uint64, kind, rule string) error {
	if w.first(fmt.Sprint(from, " ", rule)) {
		w.logger.Warn("connection ended: a peer sent an invalid message", "peer", from, "type", kind, "rule", rule)
	}
	return fmt.Errorf("%w: %s from %d: %s", errForged, kind, from, rule)
}

// decode keeps a malformed message from stopping the process.
func decode(unmarshal func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = asError("decode", p)
		}
	}()
	return unmarshal()
}

// GetConnection returns a way to a replica that mends itself, since the engine
// would wait for up to a second and a half after each failure.
func (w *carrier) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	id, err := parseTarget(target)
	if err != nil {
		return nil, err
	}
	return &batchLink{
		carrier: w,
		ctx:     ctx,
		link:    w.peers.Link(id, w.dir),
	}, nil
}

// needless reports whether a message says what its receiver assumes without it: a follower tells its
// leader twice in an election timeout how full its memory is, also if it is not.
func needless(m raftpb.Message) bool { return m.Type == raftpb.RateLimit && m.Hint == 0 }

// batchLink is used by one goroutine of the engine.
type batchLink struct {
	carrier *carrier
	ctx     context.Context
	link    *peer.Link
	buf     []byte
	told    *[]byte // the account that was sent last
	acks    ackFilter
	resends resendFilter
}

func (l *batchLink) Close() { l.link.Close() }

// SendMessageBatch loses what cannot be sent, as the network may: Raft repeats.
func (l *batchLink) SendMessageBatch(batch raftpb.MessageBatch) error {
	if l.carrier.isolated.Load() {
		return nil
	}
	if slices.ContainsFunc(batch.Requests, needless) {
		batch.Requests = slices.DeleteFunc(slices.Clone(batch.Requests), needless)
	}
	l.carrier.ties.sending(batch)
	batch = l.resends.sending(l.carrier.lowerRejectHints(batch), l.link.RoundTrip)
	if batch = l.acks.sending(l.carrier.feeder.sending(batch)); len(batch.Requests) == 0 {
		return nil
	}
	kind, encode := kindBatch, batch.MarshalTo
	if l.link.ReadsCompact() { // if Send has to dial, and finds an earlier release, the batch is lost
		kind, encode = kindCompactBatch, func(b []byte) (int, error) { return marshalCompact(b, batch.Requests) }
	}
	payload, err := marshal(&l.buf, batch.SizeUpperLimit(), encode)
	if err != nil {
		return err
	}
	l.link.Send(l.ctx, kind, payload)
	if account := l.carrier.account.Load(); account != nil && account != l.told {
		l.told = account
		l.link.Send(l.ctx, kindAccount, *account)
	}
	return nil
}

// keptBuffer is the largest buffer kept between messages.
const keptBuffer = 1 << 20

func marshal(buf *[]byte, size int, to func([]byte) (int, error)) ([]byte, error) {
	b := *buf
	if cap(b) < size {
		b = make([]byte, size)
	}
	if size <= keptBuffer {
		*buf = b
	}
	n, err := to(b[:size])
	return b[:n], err
}

func parseTarget(target string) (uint64, error) {
	id, err := strconv.ParseUint(target, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("quorumlock: no replica %q", target)
	}
	return id, nil
}
