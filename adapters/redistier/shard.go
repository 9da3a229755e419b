package redistier

import (
	"context"
	"errors"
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

// The scripts. KEYS are the lock, which has its holder's id and expires, and the queue of those who wait for it,
// by time. ARGV are the id of the claim, the TTL and the Prefix. Each may be sent again if its answer was lost.
var (
	// acquire returns the token, or for how long the lock is held and by whom.
	acquire = rueidis.NewLuaScriptRetryable(serve + `
local holder = redis.call('GET', KEYS[1]) or serve()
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

	// release also ends a wait.
	release = rueidis.NewLuaScriptRetryable(serve + `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then
	redis.call('ZREM', KEYS[2], ARGV[1])
	return 0
end
if not serve() then
	redis.call('DEL', KEYS[1])
end
return 1`)

	// renew has any number of locks as its KEYS, and after the TTL as many ids.
	renew = rueidis.NewLuaScriptRetryable(`
local held = {}
for i, lock in ipairs(KEYS) do
	held[i] = redis.call('GET', lock) == ARGV[i + 1] and redis.call('PEXPIRE', lock, ARGV[1]) or 0
end
return held`)
)

// serve gives the lock to the first waiter whose process hears of it. If this user may not publish, the first waiter
// gets it unannounced, and finds it when the former lease would have ended. now is in microseconds.
const serve = `
local function serve()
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
	renewals = 4   // in a TTL
	together = 256 // locks that are renewed by one script, for which Redis does nothing else
)

// A shard is one Redis, and what this process has there.
type shard struct {
	Options
	name    string
	seed    uint64
	client  rueidis.Client
	ttl     string // in milliseconds
	channel string // on which this process hears what it was granted

	settled chan struct{} // closed by settle, after the first attempt to subscribe
	settle  func()

	mu        sync.Mutex
	holds     map[*hold]struct{}
	waiting   map[string]*hold // by id
	closed    bool
	refusal   error // of the latest attempt to subscribe
	unrenewed error // why the latest renewal failed
}

func newShard(name string, client rueidis.Client, process string, o Options) *shard {
	settled := make(chan struct{})
	return &shard{Options: o, name: name, seed: xxhash.Sum64String(name), client: client,
		ttl: strconv.FormatInt(o.TTL.Milliseconds(), 10), channel: o.Prefix + process,
		settled: settled, settle: sync.OnceFunc(func() { close(settled) }),
		holds: make(map[*hold]struct{}), waiting: make(map[string]*hold)}
}

// weight is how much a name belongs here: its home is where that is greatest.
func (s *shard) weight(name string) uint64 {
	d := xxhash.NewWithSeed(s.seed)
	_, _ = d.WriteString(name)
	return d.Sum64()
}

func (s *shard) lock(name string) string { return s.Prefix + "lock:" + name }

func (s *shard) keys(name string) []string {
	return []string{s.lock(name), s.Prefix + "queue:" + name}
}

func (s *shard) failed(err error) error {
	return &failure{fmt.Sprintf("redistier: %s: %v", s.name, err), []error{quorumlock.ErrNoQuorum, err}}
}

// expired is why a lock is lost whose lease has run out.
func (s *shard) expired() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unrenewed != nil {
		return fmt.Errorf("%w: Redis did not renew it in time: %v", quorumlock.ErrSessionExpired, s.unrenewed)
	}
	return fmt.Errorf("%w: Redis did not renew it in time", quorumlock.ErrSessionExpired)
}

// ask asks for the lock, or whether it was given to this claim. A claim that waits keeps its place.
func (h *hold) ask(ctx context.Context, wait bool) (a answer, err error) {
	s := h.shard
	args := h.args()
	if wait {
		if err := s.canWait(ctx); err != nil {
			return a, err
		}
		args = append(args, "wait")
	}
	a.sent = boottime.Now()
	reply, err := acquire.Exec(ctx, s.client, s.keys(h.name), args).ToMessage()
	if err != nil {
		return a, s.failed(err)
	}
	if reply.IsInt64() {
		token, err := reply.AsUint64()
		a.token = fencing.Token(token)
		return a, err
	}
	refused, err := reply.ToArray()
	if err != nil || len(refused) != 2 {
		return a, s.failed(fmt.Errorf("unexpected answer %v", reply))
	}
	left, _ := refused[0].AsInt64()
	holder, _ := refused[1].ToString()
	a.owner = ownerOf(holder)
	if a.left = time.Duration(left+1) * time.Millisecond; left < 0 { // somebody's own key, which does not expire
		a.left = s.TTL
	}
	return a, nil
}

func (h *hold) args() []string { return []string{h.id, h.shard.ttl, h.shard.Prefix} }

// free gives the lock or the place in its queue back. It reports whether Redis had the lock.
func (h *hold) free(ctx context.Context) (bool, error) {
	n, err := release.Exec(ctx, h.shard.client, h.shard.keys(h.name), h.args()).AsInt64()
	if err != nil {
		return false, h.shard.failed(err)
	}
	return n == 1, nil
}

// abandon frees in the background what the claim may have in Redis. After the TTL, it has nothing.
func (h *hold) abandon() {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), h.shard.TTL)
		defer cancel()
		_, _ = h.free(ctx)
	}()
}

// expect has the claim hear of its grant, until forget.
func (s *shard) expect(h *hold) {
	h.wake = make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting[h.id] = h
}

func (s *shard) forget(h *hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiting, h.id)
}

// listen hears which claims were granted. Each new connection has missed what was said
// before, so all who wait ask again.
func (s *shard) listen(ctx context.Context) {
	hooked := rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) { s.subscribed(nil) })
	pause := time.NewTicker(s.TTL / renewals)
	defer pause.Stop()
	defer s.settle()
	for ctx.Err() == nil {
		err := s.client.Receive(hooked, s.client.B().Subscribe().Channel(s.channel).Build(), func(m rueidis.PubSubMessage) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if h := s.waiting[m.Message]; h != nil {
				h.wakeUp()
			}
		})
		if isRefusal(err) {
			s.subscribed(fmt.Errorf("waiting needs SUBSCRIBE, which Redis refused (its user needs &%s* and +@pubsub): %w", s.Prefix, err))
		}
		s.settle()
		select {
		case <-pause.C:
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

func (s *shard) renewUntil(ctx context.Context) {
	round := time.NewTicker(s.TTL / renewals)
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

// renewAll renews all locks in one pipeline. Those for which no answer comes have the next round.
func (s *shard) renewAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.TTL/renewals)
	defer cancel()
	s.mu.Lock()
	parts := slices.Collect(slices.Chunk(slices.Collect(maps.Keys(s.holds)), together))
	s.mu.Unlock()
	calls := make([]rueidis.LuaExec, len(parts))
	for i, part := range parts {
		calls[i].Args = []string{s.ttl}
		for _, h := range part {
			calls[i].Keys = append(calls[i].Keys, s.lock(h.name))
			calls[i].Args = append(calls[i].Args, h.id)
		}
	}
	if len(calls) == 0 {
		return
	}
	sent := boottime.Now()
	for i, reply := range renew.ExecMulti(ctx, s.client, calls...) {
		held, err := reply.AsIntSlice()
		s.mu.Lock()
		s.unrenewed = err
		s.mu.Unlock()
		if err != nil || len(held) != len(parts[i]) {
			continue
		}
		for j, h := range parts[i] {
			if held[j] == 1 {
				h.trust(sent)
			} else {
				h.lose(errGone)
			}
		}
	}
}

// close releases all locks in one pipeline.
func (s *shard) close(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	holds := slices.Collect(maps.Keys(s.holds))
	s.mu.Unlock()
	calls := make([]rueidis.LuaExec, len(holds))
	for i, h := range holds {
		h.lose(quorumlock.ErrClosed)
		calls[i] = rueidis.LuaExec{Keys: s.keys(h.name), Args: h.args()}
	}
	var errs []error
	if err := s.client.Do(ctx, s.client.B().Unsubscribe().Channel(s.channel).Build()).Error(); !isRefusal(err) {
		errs = append(errs, err)
	}
	if len(calls) > 0 {
		for _, reply := range release.ExecMulti(ctx, s.client, calls...) {
			errs = append(errs, reply.Error())
		}
	}
	if err := errors.Join(errs...); err != nil {
		return s.failed(err)
	}
	return nil
}
