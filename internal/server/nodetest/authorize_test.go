package server_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client gets an error for each call that it may not make, and goes on.
func TestAuthorize(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		var mu sync.Mutex
		asked := map[string]int{}
		l.Caller.Authorize = func(_ context.Context, verb, name string) error {
			mu.Lock()
			defer mu.Unlock()
			asked[verb+" "+name]++
			if strings.HasPrefix(name, "secret") || verb == link.VerbList && name == "" {
				return fmt.Errorf("%s %q is not for you", verb, name)
			}
			return nil
		}
		ctx, c := simtest.Soon(t), client()
		c.Stats() // it counts from now on
		h, err := c.Acquire(ctx, "open")
		require.NoError(t, err)
		_, err = c.Acquire(ctx, "secret 1")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.ErrorContains(t, err, `acquire "secret 1" is not for you`)
		require.False(t, quorumlock.Retryable(err))
		_, err = c.TryAcquire(ctx, "secret 1")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		_, err = c.AcquireAll(ctx, []string{"a", "secret 2", "z"})
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		_, err = c.Acquire(ctx, "secret 3", quorumlock.Linger(time.Second))
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		_, err = c.ClaimTick(ctx, "secret job", 1)
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		won, err := c.ClaimTick(ctx, "job", 1)
		require.NoError(t, err)
		require.True(t, won)
		_, err = c.Describe(ctx, "secret 1")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		for _, err := range c.List(ctx, "") {
			require.ErrorIs(t, err, quorumlock.ErrDenied)
		}
		for info, err := range c.List(ctx, "o") {
			require.NoError(t, err)
			require.Equal(t, "open", info.Name)
		}
		require.NoError(t, h.Validate(ctx))
		require.NoError(t, h.Release(ctx))
		for info, err := range l.Nodes[1].List(ctx, "") {
			require.NoError(t, err)
			require.Empty(t, info, "what was refused left something behind")
		}
		require.Equal(t, uint64(4), c.Stats().Refusals[quorumlock.RefusalDenied])
		require.Equal(t, 1, asked["connect "])
		require.Equal(t, 1, asked["acquire open"])
		require.Empty(t, l.Ends)

		l.Caller.Authorize = func(context.Context, string, string) error { return errors.New("no guests") }
		_, err = simtest.OpenClient(ctx, quorumlock.Options{}, l.Dial)
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.ErrorContains(t, err, "no guests")
	})
}

// While the application thinks about one request, the client's other requests, releases and renewals go on.
func TestSlowAuthorizeHoldsUpNothingElse(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		decide := make(chan error)
		l.Caller.Authorize = func(ctx context.Context, verb, name string) error {
			if !strings.HasPrefix(name, "slow") {
				return nil
			}
			select {
			case err := <-decide:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		ctx, c := simtest.Soon(t), client()
		h, err := c.Acquire(ctx, "quick")
		require.NoError(t, err)
		outcome := make(chan error)
		acquire := func(name string) {
			go func() {
				h, err := c.Acquire(ctx, name)
				if err == nil {
					err = h.Release(ctx)
				}
				outcome <- err
			}()
			simtest.Elapse(10 * time.Millisecond)
		}
		tick := func(job string) {
			go func() {
				_, err := c.ClaimTick(ctx, job, 1)
				outcome <- err
			}()
			simtest.Elapse(10 * time.Millisecond)
		}
		goOn := func() {
			begun := time.Now()
			require.NoError(t, h.Release(ctx))
			h, err = c.Acquire(ctx, "quick")
			require.NoError(t, err)
			require.Less(t, time.Since(begun), time.Second)
			require.Empty(t, outcome)
		}
		acquire("slow 1")
		goOn()
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL) // renewals pass
		require.NoError(t, h.Err())
		decide <- nil
		require.NoError(t, <-outcome)
		acquire("slow 2")
		decide <- errors.New("no")
		require.ErrorIs(t, <-outcome, quorumlock.ErrDenied)
		tick("slow 3")
		goOn()
		decide <- nil
		require.NoError(t, <-outcome)
		tick("slow 4")
		decide <- errors.New("no")
		require.ErrorIs(t, <-outcome, quorumlock.ErrDenied)

		// The next replica decides anew.
		acquire("slow 5")
		l.Cut(1, 2, 3)
		simtest.Elapse(time.Second)
		decide <- nil
		require.NoError(t, <-outcome)

		// Who does not wait for the decision leaves nothing behind.
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = c.Acquire(short, "slow 6")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		decide <- nil
		synctest.Wait()
		info, err := l.Nodes[1].Describe(ctx, "slow 6")
		require.NoError(t, err)
		require.Empty(t, info.Holders)
	})
}

// firstEvent waits until a watch has started.
func firstEvent(ctx context.Context, n *quorumlock.Node, prefix string) error {
	for _, err := range n.Watch(ctx, prefix) {
		return err
	}
	return errors.New("no event")
}

// A read of either tier waits for its decision alone.
func TestSlowAuthorizeOfAReadDelaysNothingElse(t *testing.T) {
	for _, name := range []string{"job", quorumlock.FastPrefix + "job"} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				decide := make(chan struct{})
				l.Caller.Authorize = func(ctx context.Context, verb, asked string) error {
					if (verb == link.VerbDescribe || verb == link.VerbList) && asked == name {
						select {
						case <-decide:
						case <-ctx.Done():
						}
					}
					return ctx.Err()
				}
				ctx, c := simtest.Soon(t), client()
				h, err := c.Acquire(ctx, name)
				require.NoError(t, err)
				var reads errgroup.Group
				reads.Go(func() error {
					info, err := c.Describe(ctx, name)
					assert.Len(t, info.Holders, 1)
					return err
				})
				reads.Go(func() error { return firstEvent(ctx, c, name) })
				for range 2 * quorumlock.DefaultSessionTTL / time.Second {
					simtest.Elapse(time.Second)
					start := time.Now()
					require.NoError(t, h.Release(ctx))
					h, err = c.Acquire(ctx, name)
					require.NoError(t, err)
					require.Less(t, time.Since(start), 100*time.Millisecond)
				}
				close(decide)
				require.NoError(t, reads.Wait())
				require.NoError(t, h.Err())
			})
		})
	}
}

// A server limits the watches of a client, so one that outlived its caller would show as ErrBusy.
func TestWatchCanceledBeforeItsDecisionLeavesNothing(t *testing.T) {
	for _, name := range []string{"job", quorumlock.FastPrefix + "job"} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				l.Caller.Authorize = func(_ context.Context, verb, asked string) error {
					if verb == link.VerbList && asked == name {
						time.Sleep(2 * time.Second)
					}
					return nil
				}
				c := client()
				for range testenv.Sized(t, 11, 1) {
					short, cancel := context.WithTimeout(t.Context(), time.Second)
					var watches sync.WaitGroup
					for range 100 {
						watches.Go(func() { assert.ErrorIs(t, firstEvent(short, c, name), context.DeadlineExceeded) })
					}
					watches.Wait()
					cancel()
					simtest.Elapse(3 * time.Second)
				}
				require.NoError(t, firstEvent(simtest.Soon(t), c, name))
			})
		})
	}
}

// A client does not cancel a Describe that it gives up, so the server must drop it if the decision never comes.
func TestAbandonedReadsLeaveRoomForOthers(t *testing.T) {
	for _, name := range []string{"job", quorumlock.FastPrefix + "job"} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				l.Caller.Authorize = func(ctx context.Context, verb, asked string) error {
					if verb == link.VerbDescribe && asked == name {
						<-ctx.Done()
					}
					return ctx.Err()
				}
				c := client()
				_, err := c.Acquire(simtest.Soon(t), name)
				require.NoError(t, err)
				for range 1100 {
					short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
					_, err := c.Describe(short, name)
					cancel()
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				require.NoError(t, firstEvent(simtest.Soon(t), c, name))
			})
		})
	}
}

// The link ends while a request waits for a decision, without which its batch was applied. The next replica has not applied the batch yet, so
// what it shows says nothing of the request.
func TestLateDecisionAndALaggingReplica(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		var decided atomic.Bool
		l.Caller.Authorize = func(ctx context.Context, _, name string) error {
			if strings.HasPrefix(name, "slow") && !decided.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		l.Cut(1)
		ctx, c := simtest.Soon(t), client()
		_, err := c.Acquire(ctx, "quick")
		require.NoError(t, err)
		synctest.Wait()
		s.Alter(func() { s.Lead(1) })
		s.Pause(2, true)
		outcome := make(chan error, 2)
		go func() {
			_, err := c.Acquire(ctx, "slow")
			outcome <- err
		}()
		go func() {
			_, err := c.ClaimTick(ctx, "slow", 1)
			outcome <- err
		}()
		simtest.Elapse(time.Second)
		decided.Store(true)
		l.Cut(2)
		simtest.Elapse(time.Second)
		s.Pause(2, false)
		simtest.Elapse(time.Second)
		require.Len(t, outcome, 2)
		require.NoError(t, errors.Join(<-outcome, <-outcome))
	})
}

// A link ends before it is decided whether a client may claim a tick. The next replica decides, and the tick is not lost.
func TestUndecidedTickIsNotLost(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		decide := make(chan error)
		l.Caller.Authorize = func(ctx context.Context, verb, _ string) error {
			if verb != link.VerbClaim {
				return nil
			}
			select {
			case err := <-decide:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		c := client()
		won := make(chan bool)
		go func() {
			first, err := c.ClaimTick(simtest.Soon(t), "job", 1)
			require.NoError(t, err)
			won <- first
		}()
		simtest.Elapse(time.Second)
		l.Cut(1, 2, 3)
		simtest.Elapse(time.Second)
		close(decide)
		require.True(t, <-won)
	})
}

// A link ends after a batch was applied without what the application denied, and before the client is told. No call reports
// a success that it did not have.
func TestDeniedCallsDoNotSucceedWithTheNextLink(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		l.Caller.Authorize = func(_ context.Context, verb, _ string) error {
			if verb == link.VerbManage {
				return errors.New("no")
			}
			return nil
		}
		ctx := simtest.Soon(t)
		_, err := l.Nodes[3].Acquire(ctx, "pool", quorumlock.Limit(3))
		require.NoError(t, err)
		_, err = l.Nodes[3].ClaimTick(ctx, "job", 7)
		require.NoError(t, err)
		l.Cut(1)
		c := client()
		require.NoError(t, c.Ready(ctx))
		for what, call := range map[string]func() error{
			"resize": func() error { return c.Admin().Resize(ctx, "pool", 5) },
			"forget": func() error { return c.Admin().ForgetJob(ctx, "job") },
			"yield":  func() error { return c.Admin().RequestYield(ctx, "pool", quorumlock.Audit{By: "ops", Reason: "test"}) },
		} {
			l.Way.SetFaults(lab.Faults{Hold: [2]bool{false, true}})
			outcome := make(chan error)
			go func() { outcome <- call() }()
			simtest.Elapse(time.Second)
			l.Cut(1, 2, 3)
			l.Way.SetFaults(lab.Faults{})
			err := <-outcome
			if what == "yield" {
				require.ErrorIs(t, err, quorumlock.ErrDenied)
				continue
			}
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum, what)
			require.True(t, quorumlock.Retryable(err))
			require.ErrorIs(t, call(), quorumlock.ErrDenied, what)
		}
		info, err := c.Describe(ctx, "pool")
		require.NoError(t, err)
		require.Equal(t, 3, info.Limit)
	})
}

// A secret is worth nothing without the certificate that it was first shown with.
func TestSecretNeedsItsCertificate(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		h := simtest.Hello(make([]byte, 32))
		enrol := func(replica uint64, name string) (sessions.ID, error) {
			mine, theirs := link.Pipe()
			ended := make(chan error)
			go func() {
				ended <- door.Core(l.Nodes[replica]).Serve(t.Context(), &link.Caller{Name: name, MaxClients: 1}, theirs)
			}()
			require.NoError(t, mine.Send(protocol.JSONFrame(protocol.FrameHello, h)))
			frame, err := mine.Receive()
			mine.Close()
			var w protocol.Welcome
			if why := <-ended; err != nil || protocol.ReadJSON(frame, &w) != nil || w.RejectReason != "" { // a refusal may be lost with its link
				return w.Client, why
			}
			return w.Client, nil
		}
		seen := map[uint64]string{}
		for _, name := range []string{"", "payouts", "billing"} {
			id, err := enrol(1, name)
			require.NoError(t, err)
			again, err := enrol(2, name)
			require.NoError(t, err)
			require.Equal(t, id, again)
			require.Empty(t, seen[id.Replica])
			seen[id.Replica] = name + "."
		}
		// Were it not for the length, the thief could show what the key of the other is the sum of.
		sum := sha256.Sum256(h.Secret)
		h.Secret = append([]byte("payouts\x00"), sum[:]...)
		_, err := enrol(1, "")
		require.ErrorIs(t, err, protocol.ErrMalformed)
	})
}
