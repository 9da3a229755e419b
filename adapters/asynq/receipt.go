package asynqlock

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

// maxRequestDelay bounds how long after the last attempt a request may still reach Redis. TCP gives up far sooner.
const maxRequestDelay = time.Hour

// receiptScript wraps an asynq script to make it idempotent. The first run stores its result in a Redis key, the
// receipt, and retries return the stored result. It takes one more key and one more argument than the wrapped script:
// the receipt, and its lifetime in milliseconds.
const receiptScript = `local receipt = KEYS[#KEYS]
local answer = redis.call("GET", receipt)
if answer then
	return tonumber(answer)
end
answer = (function()
%s
end)()
redis.call("SET", receipt, answer, "PX", ARGV[#ARGV])
return answer`

// An idempotentRedis is a Redis client through which asynq enqueues a task only once, however often the request is
// sent. The task ID cannot ensure that, since asynq deletes it with the task, and asynq.Retention does not keep tasks
// that were grouped, revoked or deleted. Not retrying is not enough either, since go-redis retries internally.
type idempotentRedis struct {
	redis.UniversalClient
	lifetime time.Duration // how long Redis keeps a receipt
}

// newIdempotentRedis connects to the Redis of r. timeout is how long an enqueue is retried. Like asynq.NewClient, it
// panics if r has an unsupported type.
func newIdempotentRedis(r asynq.RedisConnOpt, timeout time.Duration) idempotentRedis {
	client, ok := r.MakeRedisClient().(redis.UniversalClient)
	if !ok {
		panic(fmt.Sprintf("asynqlock: unsupported RedisConnOpt type %T", r))
	}
	return idempotentRedis{client, max(timeout, timeout+maxRequestDelay)} // the sum may overflow
}

type receiptIDContextKey struct{}

// withReceipt returns a context with a new receipt ID, for all attempts to enqueue one task. The ID is random, not
// derived from the task. Otherwise an old receipt would suppress the task if an operator lets a scheduled run happen
// again, with quorumlock.Admin.ForgetJob.
func withReceipt(ctx context.Context) context.Context {
	return context.WithValue(ctx, receiptIDContextKey{}, rand.Text())
}

// EvalSha always fails with NOSCRIPT, which makes go-redis pass the script's text to Eval.
func (idempotentRedis) EvalSha(ctx context.Context, _ string, _ []string, _ ...any) *redis.Cmd {
	cmd := redis.NewCmd(ctx)
	cmd.SetErr(redis.ErrNoScript)
	return cmd
}

// Eval runs the script, unless the receipt in ctx shows that it has already run.
func (c idempotentRedis) Eval(ctx context.Context, script string, keys []string, args ...any) *redis.Cmd {
	// asynq's keys begin with "asynq:{queue}". The receipt needs the same hash tag to share their Redis Cluster slot.
	queue, _, _ := strings.Cut(keys[0], "}")
	receipt := fmt.Sprintf("%s}:receipt:%s", queue, ctx.Value(receiptIDContextKey{}))
	return c.UniversalClient.Eval(ctx, fmt.Sprintf(receiptScript, script),
		append(slices.Clip(keys), receipt), append(slices.Clip(args), c.lifetime.Milliseconds())...)
}
