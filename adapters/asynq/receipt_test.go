package asynqlock

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A lossyLink breaks the connection that carries the first request to enqueue, before
// or after Redis has it.
type lossyLink struct {
	address    string
	retries    int    // of go-redis itself
	lostAnswer func() // called before the loss shows; nil loses the request instead
	lost       atomic.Bool
}

func (l *lossyLink) MakeRedisClient() any {
	return redis.NewClient(&redis.Options{Addr: l.address, MaxRetries: l.retries,
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &lossyConn{Conn: c, link: l}, nil
		}})
}

type lossyConn struct {
	net.Conn
	link      *lossyLink
	enqueuing bool
}

func (c *lossyConn) Write(b []byte) (int, error) {
	c.enqueuing = bytes.Contains(b, []byte("report@"))
	if c.enqueuing && c.link.lostAnswer == nil && c.link.lost.CompareAndSwap(false, true) {
		return len(b), c.Conn.(*net.TCPConn).CloseWrite()
	}
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.enqueuing && string(b[:n]) == ":1\r\n" && c.link.lost.CompareAndSwap(false, true) {
		c.link.lostAnswer()
		_ = c.Conn.(*net.TCPConn).CloseWrite() // Redis hangs up, so further reads end too
		return 0, io.EOF
	}
	return n, err
}

// The task is gone, as if it had been processed, when the second try reaches Redis.
func TestOneTaskAfterALoss(t *testing.T) {
	t.Parallel()
	direct := asynq.RedisClientOpt{Addr: redistest.Start(t).Address}
	inspector := asynq.NewInspector(direct)
	defer inspector.Close()
	planned := time.Unix(1_700_000_000, 0)
	id := TaskID("report", planned)
	later, group, unique := asynq.ProcessIn(time.Hour), asynq.Group("reports"), asynq.Unique(time.Hour)
	for kind, opts := range map[string][]asynq.Option{ // asynq has a script for each
		"pending": nil, "scheduled": {later}, "grouped": {group},
		"unique": {unique}, "unique and scheduled": {unique, later}, "unique and grouped": {unique, group},
	} {
		for who, retries := range map[string]int{"go-redis": 3, "the scheduler": -1} {
			for _, loss := range []string{"answer", "request"} {
				t.Run(kind+"/"+who+" repeats/lost "+loss, func(t *testing.T) {
					queue, tasks := t.Name(), 0
					take := func() {
						if inspector.DeleteTask(queue, id) == nil {
							tasks++
						}
					}
					link := &lossyLink{address: direct.Addr, retries: retries}
					if loss == "answer" {
						link.lostAnswer = take
					}
					s := newScheduler(nil, link, Options{Patience: testenv.Patience}, nil)
					defer s.Shutdown()
					info, err := s.enqueue(&entry{name: "report", task: asynq.NewTask("report", nil, asynq.Queue(queue)), opts: opts}, planned)
					require.NoError(t, err)
					require.True(t, link.lost.Load())
					take()
					require.Equal(t, 1, tasks)
					require.Equal(t, id, info.ID)
				})
			}
		}
	}
}

// Redis Cluster refuses a script whose keys are in different slots.
func TestReceiptsShareTheSlotAndExpire(t *testing.T) {
	server := redistest.Start(t)
	client := redis.NewClient(&redis.Options{Addr: server.Address})
	defer client.Close()
	s := newScheduler(nil, asynq.RedisClientOpt{Addr: server.Address}, Options{Patience: testenv.Patience}, nil)
	defer s.Shutdown()
	e, planned := &entry{name: "report", task: asynq.NewTask("report", nil), opts: []asynq.Option{asynq.Unique(time.Hour)}}, time.Now()
	_, err := s.enqueue(e, planned)
	require.NoError(t, err)
	receipts, err := client.Keys(t.Context(), "asynq:{default}:receipt:*").Result()
	require.NoError(t, err)
	require.Len(t, receipts, 1)
	require.Greater(t, client.PTTL(t.Context(), receipts[0]).Val(), maxRequestDelay)

	_, err = s.enqueue(e, planned.Add(time.Second))
	require.ErrorIs(t, err, asynq.ErrDuplicateTask, "asynq's refusals pass through")
	e.opts = nil
	_, err = s.enqueue(e, planned)
	require.ErrorIs(t, err, asynq.ErrTaskIDConflict)
}
