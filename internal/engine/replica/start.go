package replica

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
)

const (
	// The geometry of the log on disk. It can never change for a directory.
	execShards = 1
	logShards  = 1

	// maxEntry bounds one proposal, so that the messages of the engine stay
	// within what a peer.Transport carries.
	maxEntry = 16 << 20
)

// start opens one thing after the other, the port before anything is written.
// No message passes before the marker says that the engine is in place.
func (r *Replica) start(cfg Config) error {
	if r.dir.marker.State == stateBootstrapped {
		if err := r.dir.checkStored(logDisk(cfg)); err != nil {
			return err
		}
	}
	listener, err := cfg.listen()
	if err != nil {
		return listenError(cfg, err)
	}
	book, err := r.dir.begin()
	if err == nil && r.dir.marker.State == stateBootstrapping {
		err = r.pairFounders(book)
	}
	if err != nil {
		_ = listener.Close()
		return err
	}
	r.connect(cfg, listener, book)
	if err := r.pairedWith(); err != nil {
		return err
	}
	bootstrapping := r.dir.marker.State == stateBootstrapping
	if bootstrapping {
		if err := r.probe(cfg); err != nil {
			r.mu.Lock()
			r.unwelcome = true
			r.mu.Unlock()
			return err
		}
	}
	process.add(r.reporter)
	if err := r.startHost(cfg); err != nil {
		return err
	}
	for _, s := range r.shards {
		if err := s.start(cfg, bootstrapping); err != nil {
			return err
		}
	}
	r.mu.Lock()
	r.running = r.fate == nil
	r.mu.Unlock()
	if !r.running {
		return r.fate
	}
	waits := bootstrapping && !r.dir.marker.Joined && !r.dir.heals && (r.ignoredRefusal() || !r.mayBootstrap())
	if !waits {
		if err := r.takePart(); err != nil {
			return err
		}
	}
	r.peers.Meet(slices.Concat(ids(r.dir.marker.InitialMembers), ids(cfg.Contacts)), r.where)
	r.startLoops(&cfg, waits)
	return nil
}

// startLoops starts what runs until the replica is closed. waits says that it has yet to bootstrap.
func (r *Replica) startLoops(cfg *Config, waits bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.following.Go(r.follow)
		r.following.Go(r.locateMembers)
		r.following.Go(r.keepAccount)
		r.following.Go(r.probeNonVoters)
		r.following.Go(r.compact)
		if waits {
			r.following.Go(r.awaitBootstrap)
		}
		if r.dir.heals {
			r.following.Go(func() { r.searchPeers(cfg) })
		}
	}
}

func (r *Replica) connect(cfg Config, listener net.Listener, book *peer.Book) {
	m := r.dir.marker
	configured := map[uint64]string{r.id: cfg.Address}
	maps.Copy(configured, cfg.Members)
	r.where = &registry{configured: configured, contacts: cfg.Contacts, book: book, initial: m.InitialMembers, known: make(map[raftio.NodeInfo]string), turn: make(map[uint64]int),
		left: make(map[uint64]bool), moved: make(chan struct{}, 1), added: make(chan struct{}, 1)}
	if r.dir.heals {
		r.where.listed, r.where.contacts, r.where.found = cfg.Peers, nil, maps.Clone(cfg.Contacts)
	}
	r.carrier = &carrier{self: r.id, shards: uint64(len(r.shards)), dir: r.where, logger: r.logger, proposed: r.proposed, departs: r.departs, accounts: r.accounts, refused: r.refused}
	r.carrier.feeder.deliver, r.carrier.feeder.election = r.deliver, r.try
	r.carrier.ties.deliver = r.deliver
	r.carrier.delays, r.carrier.observe = r.receiveDelays, r.observe
	r.self = peer.Identity{
		Cluster:      m.Cluster,
		Replica:      m.Replica,
		Storage:      m.storage(),
		MembersHash:  m.membersHash(),
		Epoch:        m.Epoch,
		Incarnation:  m.Incarnation,
		Lineage:      r.dir.lineage,
		Address:      cfg.Address,
		Zone:         cfg.Zone,
		NoVote:       cfg.NonVoting,
		Level:        cfg.Level,
		Groups:       m.Groups,
		Bootstrapped: m.State == stateBootstrapped,
		Election:     cfg.ElectionTimeout,
		Founding:     r.dir.discovered().Founding,
	}
	if !m.Joined {
		r.self.Members = ids(m.InitialMembers)
	}
	r.peers = peer.New(peer.Config{
		Self:     r.self,
		Book:     book,
		Listener: listener,
		Network:  cfg.network(),
		TLS:      cfg.Certificates,
		Told:     r.where.told,
		Receive:  r.carrier.receive,
		Stream:   r.connected,
		Talks:    r.talks,
		Refused:  r.refused,
		Met:      r.met,
		Ended:    r.carrier.feeder.drop,
		Show:     r.dir.show,
		Logger:   r.logger,
		Faults:   cfg.Faults,

		Allowance: cfg.Allowance,
		Standing:  func(q peer.Query) peer.Standing { return r.standing(&cfg, q) },
	})
	r.carrier.peers, r.carrier.first = r.peers, r.peers.First
}

func (r *Replica) startHost(cfg Config) error {
	if err := dropDamagedFlags(r.dir.file(engineName), r.logger); err != nil {
		return err
	}
	files, log, err := r.files(cfg)
	if err != nil {
		return err
	}
	if cfg.WrapFiles != nil {
		files = cfg.WrapFiles(files)
	}
	conf := config.NodeHostConfig{
		DeploymentID:        deploymentID(cfg.Cluster),
		NodeHostID:          hostID(cfg.Cluster, cfg.ReplicaID),
		NodeHostDir:         r.dir.file(engineName),
		RTTMillisecond:      uint64(r.tick.Milliseconds()),
		RaftAddress:         cfg.Address,
		MaxSendQueueSize:    64 << 20,
		MaxReceiveQueueSize: 64 << 20,
		RaftEventListener:   leaderListener{r},
		Expert: config.ExpertConfig{
			Engine: config.EngineConfig{
				ExecShards: execShards, CommitShards: 1, ApplyShards: 1, SnapshotShards: 2, CloseShards: 1,
			},
			LogDB:               config.LogDBConfig{Shards: logShards},
			LogDBFactory:        log,
			TransportFactory:    r.carrier,
			NodeRegistryFactory: r.where,
			FS:                  &engineFiles{FS: files, dir: r.dir.file(engineName), logger: r.logger},
		},
	}
	if err := conf.Validate(); err != nil {
		return fmt.Errorf("quorumlock: engine: %w", err)
	}
	err = guarded("start the engine", func() (err error) {
		r.host, err = dragonboat.NewNodeHost(conf)
		if err == nil && r.host == nil {
			err = errNoHost
		}
		return err
	})
	if err != nil {
		r.host = nil
		return fmt.Errorf("%w: %s: %w", ErrDirectory, conf.NodeHostDir, err)
	}
	return nil
}

// files returns where the engine's files are kept, and its log.
func (r *Replica) files(cfg Config) (vfs.FS, raftlog.Factory, error) {
	log := r.logStore(cfg)
	if r.dir.marker.Home == "" {
		return engineFS, log, nil
	}
	now, err := os.Hostname() // as the engine will ask
	if err != nil {
		return nil, log, fmt.Errorf("%w: hostname: %w", ErrDirectory, err)
	}
	home := homeFS{FS: engineFS, root: r.dir.file(engineName), home: r.dir.marker.Home, hostname: now}
	of := home
	of.FS, log.FS = log.FS, &of
	return &home, log, home.settle()
}

// logDisk is the file system that holds the log.
func logDisk(cfg Config) vfs.FS {
	if cfg.Disk != nil {
		return cfg.Disk
	}
	return logFS
}

// logStore returns the factory of the log store. The store does without a file descriptor that it cannot get, so its
// file system must not wait for one.
func (r *Replica) logStore(cfg Config) raftlog.Factory {
	return raftlog.Factory{FS: logDisk(cfg), SegmentSize: cfg.SegmentSize, Passes: &r.carrier.feeder.passes, Synced: r.synced,
		Opened: func(s *raftlog.Store) { r.carrier.log = s }}
}

func (s *shard) start(cfg Config, bootstrapping bool) error {
	r := s.r
	election, heartbeat := ticks(cfg.ElectionTimeout)
	conf := config.Config{
		ShardID:             s.id,
		ReplicaID:           r.id,
		ElectionRTT:         election,
		HeartbeatRTT:        heartbeat,
		CheckQuorum:         true,
		PreVote:             true,
		OrderedConfigChange: true,
		MaxInMemLogSize:     128 << 20,
		// Who joins has no vote at first. The engine wants to hear of that for good,
		// whatever became of it: the log says when it was given one.
		IsNonVoting: r.dir.marker.Joined,
	}
	if err := conf.Validate(); err != nil {
		return fmt.Errorf("quorumlock: engine: %w", err)
	}
	members := make(map[uint64]dragonboat.Target)
	if bootstrapping {
		for id := range r.dir.marker.InitialMembers {
			members[id] = hostID(cfg.Cluster, id)
		}
	}
	create := func(uint64, uint64) statemachine.IConcurrentStateMachine { return s.fsm }
	s.session = r.host.GetNoOPSession(s.id)
	snapshot := s.Snapshotted() // before the engine can make another
	err := guarded("start the replica", func() error {
		return r.host.StartConcurrentReplica(members, bootstrapping && r.dir.marker.Joined, create, conf)
	})
	if err == nil {
		err = s.dropTail(snapshot)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrDirectory, r.dir.file(engineName), err)
	}
	return nil
}

// tickOf returns the engine's unit of time. An idle replica wakes at each, so it is as long as can
// be: see "Ticks and heartbeats" in docs/design/engine.md.
func tickOf(election time.Duration) time.Duration {
	return min(election/11, 100*time.Millisecond).Truncate(time.Millisecond)
}

// ticks returns after how many ticks without a word from the leader an election
// may start, and how many pass between the leader's words. The engine draws
// each replica's own timeout between once and twice the former, less one, so that the
// ElectionTimeout that Options speak of is the longest, and that a vote that was
// split and had to be repeated still ends within one and a half of it.
func ticks(timeout time.Duration) (election, heartbeat uint64) {
	all := uint64(timeout / tickOf(timeout))
	return (all + 1) / 2, all / 5
}

// deploymentID is how the engine tells clusters apart: never 0 or 1, which mean
// that it should not.
func deploymentID(cluster string) uint64 {
	sum := sha256.Sum256([]byte("cluster\x00" + cluster))
	return binary.BigEndian.Uint64(sum[:]) | 2
}

// hostID is what the engine knows a replica by in place of its address.
func hostID(cluster string, replica uint64) string {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("replica\x00"+cluster+"\x00"), replica))
	id := sum[:16]
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // a UUID of version 8
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

var errNoHost = errors.New("the engine did not start and gave no reason: its files are damaged, or were written by something else")
