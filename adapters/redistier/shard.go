package redistier

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/redis/rueidis"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
)

// The Lua scripts. KEYS[1] is the lock: an expiring key that holds the holder's request ID. KEYS[2] is its wait queue:
// a set sorted by arrival time. ARGV are the request ID, the TTL in milliseconds, the Prefix and, for an acquire that
// may queue, "wait". Each script is safe to resend if its reply was lost.
var (
	// acquireScript returns the fencing token, which is the time in microseconds, if it grants the lock, and otherwise
	// the lock's remaining TTL and its holder.
	acquireScript = rueidis.NewLuaScriptRetryable(luaHelpers + `
local holder = redis.call('GET', KEYS[1]) or grantToNextWaiter()
if not holder or holder == ARGV[1] then
	redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
	return now()
end
local left = redis.call('PTTL', KEYS[1])
if ARGV[4] == 'wait' then
	redis.call('ZADD', KEYS[2], 'NX', now(), ARGV[1])
	redis.call('PEXPIRE', KEYS[2], left + ARGV[2])
end
return {left, holder}`)

	// releaseScript releases the lock, or removes the request from the wait queue.
	releaseScript = rueidis.NewLuaScriptRetryable(luaHelpers + `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then
	redis.call('ZREM', KEYS[2], ARGV[1])
	return 0
end
if not grantToNextWaiter() then
	redis.call('DEL', KEYS[1])
end
return 1`)

	// renewScript takes any number of locks as KEYS. ARGV are the TTL and then one request ID per lock.
	renewScript = rueidis.NewLuaScriptRetryable(`
local held = {}
for i, lock in ipairs(KEYS) do
	held[i] = redis.call('GET', lock) == ARGV[i + 1] and redis.call('PEXPIRE', lock, ARGV[1]) or 0
end
return held`)
)

// luaHelpers defines two functions for the scripts. grantToNextWaiter pops waiters from the queue until it finds one
// whose process is subscribed, and so receives the notification. It grants the lock to that waiter and returns its
// request ID, or false if the queue runs out. The first 26 characters of a request ID are the random ID of the
// process's Locker, which names that process's channel. If the Redis user may not publish, the first waiter gets the
// lock without a notification, and finds out when the previous lease would have expired. now returns the time in
// microseconds.
const luaHelpers = `
local function grantToNextWaiter()
	while true do
		local first = redis.call('ZPOPMIN', KEYS[2])[1]
		if not first then
			return false
		end
		if redis.pcall('PUBLISH', ARGV[3] .. string.sub(first, 1, 26), first) ~= 0 then
			redis.call('SET', KEYS[1], first, 'PX', ARGV[2])
			return first
		end
	end
end
local function now()
	local time = redis.call('TIME')
	return time[1] * 1000000 + time[2]
end`

const (
	renewalsPerTTL = 4   // renewal rounds per TTL
	renewBatchSize = 256 // locks per script call; bounded because a script blocks Redis
)

// A shard is one Redis primary, with this process's lock requests on it. A request is a *hold from the start: the same
// value waits for the lock, and holds the lock once it is granted.
type shard struct {
	Options
	name    string
	seed    uint64 // hash of name; seeds weight
	client  rueidis.Client
	ttl     string // in milliseconds
	channel string // the Pub/Sub channel for this process's grant notifications

	subscribeAttempted     chan struct{} // closed by markSubscribeAttempted after the first attempt to subscribe
	markSubscribeAttempted func()
	stopRenewals           context.CancelFunc

	mu           sync.Mutex
	holds        map[*hold]struct{}      // only the requests that were granted
	kept         map[*hold]chan struct{} // the holds that Shutdown waits for; a channel is closed when its holder has finished
	waiting      map[string]*hold        // waiting requests, by request ID
	closed       bool
	subscribeErr error // why Redis denied the latest attempt to subscribe, or nil
	renewErr     error // why the latest renewal failed, or nil
}

func newShard(name string, client rueidis.Client, lockerID string, o Options) *shard {
	attempted := make(chan struct{})
	return &shard{Options: o, name: name, seed: xxhash.Sum64String(name), client: client,
		ttl: strconv.FormatInt(o.TTL.Milliseconds(), 10), channel: o.Prefix + lockerID,
		subscribeAttempted: attempted, markSubscribeAttempted: sync.OnceFunc(func() { close(attempted) }),
		holds: make(map[*hold]struct{}), kept: make(map[*hold]chan struct{}), waiting: make(map[string]*hold)}
}

// weight returns the shard's rendezvous hash for a lock name. The shard with the highest weight stores the lock.
func (s *shard) weight(name string) uint64 {
	d := xxhash.NewWithSeed(s.seed)
	_, _ = d.WriteString(name)
	return d.Sum64()
}

func (s *shard) lockKey(name string) string { return s.Prefix + "lock:" + name }

func (s *shard) keys(name string) []string {
	return []string{s.lockKey(name), s.Prefix + "queue:" + name}
}

// unavailableError wraps a failure of Redis. It matches ErrNoQuorum, which is quorumlock's error for an unavailable
// backend.
func (s *shard) unavailableError(err error) error {
	return &multiError{fmt.Sprintf("redistier: %s: %v", s.name, err), []error{quorumlock.ErrNoQuorum, err}}
}

// expiryError returns the cause of a loss by lease expiry.
func (s *shard) expiryError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.renewErr != nil {
		return fmt.Errorf("%w: Redis did not renew it in time: %v", quorumlock.ErrSessionExpired, s.renewErr)
	}
	return fmt.Errorf("%w: Redis did not renew it in time", quorumlock.ErrSessionExpired)
}

// sendAcquire requests the lock, or confirms that a release has granted it to this request. A request that is already
// waiting keeps its place in the queue.
func (h *hold) sendAcquire(ctx context.Context, wait bool) (res acquireResult, err error) {
	s := h.shard
	args := h.args()
	if wait {
		if err := s.checkSubscribed(ctx); err != nil {
			return res, err
		}
		args = append(args, "wait")
	}
	res.sent = boottime.Now()
	reply, err := acquireScript.Exec(ctx, s.client, s.keys(h.name), args).ToMessage()
	if err != nil {
		return res, s.unavailableError(err)
	}
	if reply.IsInt64() {
		token, err := reply.AsUint64()
		res.token = fencing.Token(token)
		return res, err
	}
	fields, err := reply.ToArray()
	if err != nil || len(fields) != 2 {
		return res, s.unavailableError(fmt.Errorf("unexpected reply %v", reply))
	}
	left, _ := fields[0].AsInt64()
	holder, _ := fields[1].ToString()
	res.owner = ownerOf(holder)
	// Redis reports whole milliseconds. Add one, so that the retry comes after the expiry.
	if res.holderLeaseLeft = time.Duration(left+1) * time.Millisecond; left < 0 { // a key without expiry, which another program wrote
		res.holderLeaseLeft = s.TTL
	}
	return res, nil
}

func (h *hold) args() []string { return []string{h.id, h.shard.ttl, h.shard.Prefix} }

// sendRelease releases the lock, or leaves its wait queue. It reports whether this request held the lock in Redis.
func (h *hold) sendRelease(ctx context.Context) (bool, error) {
	n, err := releaseScript.Exec(ctx, h.shard.client, h.shard.keys(h.name), h.args()).AsInt64()
	if err != nil {
		return false, h.shard.unavailableError(err)
	}
	return n == 1, nil
}

// releaseInBackground calls sendRelease in the background. It gives up after the TTL, by when the request's state in
// Redis has expired.
func (h *hold) releaseInBackground() {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), h.shard.TTL)
		defer cancel()
		_, _ = h.sendRelease(ctx)
	}()
}

// addWaiter registers h for grant notifications, until removeWaiter.
func (s *shard) addWaiter(h *hold) {
	h.wake = make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting[h.id] = h
}

func (s *shard) removeWaiter(h *hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiting, h.id)
}

// listen receives grant notifications until ctx ends, and wakes the granted waiters. Notifications are lost while there
// is no subscription, so each new subscription makes all waiters retry.
func (s *shard) listen(ctx context.Context) {
	hooked := rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) { s.recordSubscribeAndWakeWaiters(nil /* err */) })
	retry := time.NewTicker(s.TTL / renewalsPerTTL)
	defer retry.Stop()
	defer s.markSubscribeAttempted()
	for ctx.Err() == nil {
		err := s.client.Receive(hooked, s.client.B().Subscribe().Channel(s.channel).Build(), func(m rueidis.PubSubMessage) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if h := s.waiting[m.Message]; h != nil {
				h.wakeUp()
			}
		})
		if isDenied(err) {
			s.recordSubscribeAndWakeWaiters(fmt.Errorf("waiting needs SUBSCRIBE, which Redis refused (the Redis user needs the ACL rules &%s* and +@pubsub): %w", s.Prefix, err))
		}
		s.markSubscribeAttempted()
		select {
		case <-retry.C:
		case <-ctx.Done():
		}
	}
}

func (h *hold) wakeUp() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

func (s *shard) renewLoop(ctx context.Context) {
	round := time.NewTicker(s.TTL / renewalsPerTTL)
	defer round.Stop()
	for {
		select {
		case <-round.C:
			s.renewAll(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// renewAll renews all locks in one pipeline. Locks that get no reply are retried in the next round.
func (s *shard) renewAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.TTL/renewalsPerTTL)
	defer cancel()
	s.mu.Lock()
	holds := slices.AppendSeq(slices.Collect(maps.Keys(s.holds)), maps.Keys(s.kept))
	s.mu.Unlock()
	batches := slices.Collect(slices.Chunk(holds, renewBatchSize))
	calls := make([]rueidis.LuaExec, len(batches))
	for i, batch := range batches {
		calls[i].Args = []string{s.ttl}
		for _, h := range batch {
			calls[i].Keys = append(calls[i].Keys, s.lockKey(h.name))
			calls[i].Args = append(calls[i].Args, h.id)
		}
	}
	if len(calls) == 0 {
		return
	}
	sent := boottime.Now()
	for i, reply := range renewScript.ExecMulti(ctx, s.client, calls...) {
		held, err := reply.AsIntSlice()
		s.mu.Lock()
		s.renewErr = err
		s.mu.Unlock()
		if err != nil || len(held) != len(batches[i]) {
			continue
		}
		for j, h := range batches[i] {
			if held[j] == 1 {
				h.extendLease(sent)
			} else {
				h.markLost(errNotInRedis)
			}
		}
	}
}
