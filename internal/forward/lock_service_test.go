package forward

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

var errWithheld = errors.New("withheld")

// A fakeService is the lock service of a replica. It grants a lease of a minute, unless during fails.
type fakeService struct {
	lockservice.Hosting
	during     func(*fakeService) error
	quorum     context.Context
	loseQuorum context.CancelCauseFunc
	stopErr    error

	// What the latest call has received.
	caller    *link.Caller
	age, wait time.Duration
}

func newFakeService(t *testing.T) *fakeService {
	s := &fakeService{during: func(*fakeService) error { return nil }}
	s.quorum, s.loseQuorum = context.WithCancelCause(t.Context())
	return s
}

func (s *fakeService) AcquireClaim(_ context.Context, _ string, _ link.Claim, wait time.Duration, _ []session.AcquireOption) (link.Grant, error) {
	s.wait = wait
	return link.Grant{Lease: time.Minute}, s.during(s)
}

func (s *fakeService) serve(q ServiceRequest) (json.RawMessage, error) {
	service := LockService{
		WithQuorum: func(context.Context) (context.Context, context.CancelFunc) { return context.WithCancel(s.quorum) },
		Err:        func() error { return s.stopErr },
		Hosting: func(caller *link.Caller, age time.Duration) lockservice.Hosting {
			s.caller = caller
			s.age = age
			return s
		},
		ErrWithheld: errWithheld,
	}
	var out bytes.Buffer
	err := service.Serve(context.Background(), &q, &out)
	return out.Bytes(), err
}

func TestLockServiceChecksBeforeACall(t *testing.T) {
	s := newFakeService(t)
	_, err := s.serve(ServiceRequest{Op: "of_a_later_release"})
	require.ErrorIs(t, err, ErrNotServing)

	s.loseQuorum(errs.ErrNoQuorum)
	_, err = s.serve(ServiceRequest{Op: OpAcquire})
	require.ErrorIs(t, err, ErrNotServing)
}

func TestLockServiceChecksAfterACall(t *testing.T) {
	const stopped = "its replica has stopped"
	for name, c := range map[string]struct {
		during func(*fakeService) error
		want   string
	}{
		"quorum lost": {func(s *fakeService) error { s.loseQuorum(errs.ErrNoQuorum); return context.Canceled }, errs.ErrNoQuorum.Error()},
		"failed":      {func(s *fakeService) error { s.stopErr = io.ErrShortWrite; return errs.ErrSessionClosed }, stopped},
		"closed":      {func(*fakeService) error { return errs.ErrClosed }, stopped},
		"removed":     {func(*fakeService) error { return errs.ErrRemoved }, stopped},
		"paused":      {func(*fakeService) error { return errWithheld }, "it was paused or isolated during the call"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFakeService(t)
			s.during = c.during
			output, err := s.serve(ServiceRequest{Op: OpAcquire})
			require.EqualError(t, err, c.want)
			require.NotErrorIs(t, err, ErrNotServing, "the call has begun")
			require.Empty(t, output)
		})
	}
}

func TestErrorAboutALockIsAResponse(t *testing.T) {
	s := newFakeService(t)
	s.during = func(*fakeService) error { return errs.ErrQueueFull }
	output, err := s.serve(ServiceRequest{Op: OpAcquire})
	require.NoError(t, err, "another voter would do no better")
	_, err = DecodeResponse(output)
	require.ErrorIs(t, err, errs.ErrQueueFull)
}

func TestRequestCarriesItsCallerAndAge(t *testing.T) {
	const age = 8 * time.Second
	caller := &link.Caller{Name: "\xff", Host: "host", MaxClients: 1, Quotas: []locktype.Quota{{Holds: 2}}}
	for wait, remaining := range map[time.Duration]time.Duration{0: 0, age / 2: 1, age + time.Second: time.Second} {
		now := time.Hour
		encode := ServiceRequest{Op: OpAcquire, Wait: wait}.Encoder(caller, func() time.Duration { return now })
		now += age
		body, err := encode()
		require.NoError(t, err)
		require.Contains(t, string(body), `{"method":"lock_service","service":{"op":"acquire",`)
		var call struct{ Service ServiceRequest }
		require.NoError(t, json.Unmarshal(body, &call))

		s := newFakeService(t)
		output, err := s.serve(call.Service)
		require.NoError(t, err)
		require.Equal(t, caller, s.caller)
		require.Equal(t, age, s.age)
		require.Equal(t, remaining, s.wait)
		response, err := DecodeResponse(output)
		require.NoError(t, err)
		require.Equal(t, time.Minute+7*time.Second, response.Grant.Lease, "the age counts, less an eighth for drift")
	}
}
