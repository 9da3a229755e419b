package backup

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
)

// Clusters are restored one after the other, each from any backup of any before it, and
// each grants as fast as can be. Whatever a restored one grants is above all before.
func TestRestoredTokensExceedAll(t *testing.T) {
	for _, seed := range simlog.Seeds(t, 200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		now := time.Unix(1_796_000_000+rng.Int64N(1_000), 0)
		backups := []*Restoration{{info: locktype.BackupInfo{At: now}, token: fencing.Token(rng.Int64N(1 << 30))}}
		highest := backups[0].token
		pass := func(token fencing.Token) fencing.Token { // time, with grants in it
			d := time.Duration(rng.Int64N(int64(time.Second) << rng.IntN(26)))
			now = now.Add(d)
			if d > time.Second { // or none at all
				token += fencing.Token(float64(d.Microseconds()) * rng.Float64())
			}
			highest = max(highest, token)
			return token
		}
		pass(highest) // the backup does not know of these
		for range 20 {
			r := backups[rng.IntN(len(backups))]
			token := r.part(0, now).Token
			require.GreaterOrEqual(t, token, highest, "%s=%d", testenv.SeedVar, seed) // its grants begin above that
			require.Zero(t, r.part(1, now).Token, "only the first part says it")
			token = pass(token)
			backups = append(backups, &Restoration{info: locktype.BackupInfo{At: now}, token: token})
			pass(token)
		}
	}
	year2255 := time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)
	require.Less(t, (&Restoration{info: locktype.BackupInfo{At: year2255.AddDate(-1, 0, 0)}}).tokenUpperBound(year2255), fencing.Token(1<<53), "a float64 holds it")

	// With a clock that is behind the backup, or was so once.
	at := time.Unix(1_796_000_000, 0)
	r := &Restoration{info: locktype.BackupInfo{At: at}, token: 1 << 52}
	for _, wrong := range []time.Time{{}, time.Unix(-5, 0), time.Unix(1, 0), at} {
		require.Equal(t, r.token+TokenJump, r.tokenUpperBound(wrong))
	}
	require.GreaterOrEqual(t, r.tokenUpperBound(at.Add(time.Hour)), r.token+3_600_000_000)
}

func TestClockOffsetMovesOnlyTheClocksToken(t *testing.T) {
	at := time.Unix(1_796_000_000, 0)
	now := at.Add(time.Second)
	for _, offset := range []time.Duration{-time.Hour, time.Minute} {
		r := &Restoration{ClockOffset: func(time.Time) time.Duration { return offset }, info: locktype.BackupInfo{At: at}}
		require.EqualValues(t, now.Add(offset).UnixMicro(), r.tokenUpperBound(now))
		r.token = 1 << 52
		require.Equal(t, r.token+1_000_000, r.tokenUpperBound(now))
	}
}

// Jobs of several groups may be too many for fewer: none is left out without a word.
func TestRestoreOfTooManyJobs(t *testing.T) {
	r := new(Restoration)
	for i := range wire.MaxJobs + 1 {
		r.ticks = append(r.ticks, wire.JobRecord{Job: fmt.Sprint("job ", i)})
	}
	require.ErrorIs(t, r.checkCapacity(1), errs.ErrBackup)
	require.NoError(t, r.checkCapacity(2))
	r.ticks = r.ticks[1:]
	require.NoError(t, r.checkCapacity(1))
}

// So may names that are kept from others be too many for one page.
func TestRestoreOfTooManyBars(t *testing.T) {
	testenv.SkipSlow(t)
	r := &Restoration{delays: make([]wire.NamedDelay, lockfsm.MaxSlots+1)}
	one, other := "a", "b"
	for i := 0; lockfsm.PageOf(lockfsm.Hash(other)) != lockfsm.PageOf(lockfsm.Hash(one)) || shard.GroupOf(other, 2) == shard.GroupOf(one, 2); i++ {
		other = fmt.Sprint(i)
	}
	for i := range r.delays {
		r.delays[i].Name = one // for so many of its page
	}
	r.delays[0].Name = other
	require.ErrorIs(t, r.checkCapacity(1), errs.ErrBackup)
	require.NoError(t, r.checkCapacity(2))
	r.delays = r.delays[1:]
	require.NoError(t, r.checkCapacity(1))
}
