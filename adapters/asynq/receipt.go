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

// straggling is how long after the last try a request may still reach Redis. TCP
// gives up far sooner.
const straggling = time.Hour

// receiptScript runs a script of asynq once, and gives each repetition the first
// answer. It has one more key and one more argument than that script: the receipt, and
// its lifetime in milliseconds.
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

// A receiptClient is a Redis client through which asynq enqueues a task once, however
// often the request is sent. The task's id cannot ensure that, since asynq forgets it
// with the task, and asynq.Retention does not keep tasks that were grouped, revoked or
// deleted. Nor is it enough not to try again: go-redis does so by itself.
type receiptClient struct {
	redis.UniversalClient
	lifetime time.Duration
}

// newReceiptClient panics for an option that asynq.NewClient panics for.
func newReceiptClient(r asynq.RedisConnOpt, patience time.Duration) receiptClient {
	client, ok := r.MakeRedisClient().(redis.UniversalClient)
	if !ok {
		panic(fmt.Sprintf("asynqlock: unsupported RedisConnOpt type %T", r))
	}
	return receiptClient{client, max(patience, patience+straggling)} // the sum may overflow
}

type receiptKey struct{}

// withReceipt returns a context for all tries to enqueue one task. The receipt is
// random, so that a time that is claimed again after ForgetJob is enqueued again.
func withReceipt(ctx context.Context) context.Context {
	return context.WithValue(ctx, receiptKey{}, rand.Text())
}

// EvalSha knows no script, which makes go-redis pass the text to Eval.
func (receiptClient) EvalSha(ctx context.Context, _ string, _ []string, _ ...any) *redis.Cmd {
	cmd := redis.NewCmd(ctx)
	cmd.SetErr(redis.ErrNoScript)
	return cmd
}

// Eval runs the script unless the receipt of ctx shows that it has run.
func (c receiptClient) Eval(ctx context.Context, script string, keys []string, args ...any) *redis.Cmd {
	// asynq's keys begin with "asynq:{queue}", which decides the slot in Redis Cluster.
	queue, _, _ := strings.Cut(keys[0], "}")
	receipt := fmt.Sprintf("%s}:receipt:%s", queue, ctx.Value(receiptKey{}))
	return c.UniversalClient.Eval(ctx, fmt.Sprintf(receiptScript, script),
		append(slices.Clip(keys), receipt), append(slices.Clip(args), c.lifetime.Milliseconds())...)
}
