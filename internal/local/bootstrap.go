package local

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holder"
	"github.com/quorumlock/quorumlock/internal/limits"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A cluster that is bootstrapped anew may have the stores of an earlier one, which have admitted its
// tokens. So its own begin above all that any cluster can have granted before: it is bootstrapped from
// a backup in which there is nothing but a token. That part stands in the log before the first
// grant, since each process begins its incarnation before it asks for anything, and the first to begin
// one says it in the same entry.

// bootstrappedEmpty is the origin of a cluster that was bootstrapped without a backup.
var bootstrappedEmpty = wire.Origin{Sum: strings.Repeat("0", 64), Of: 1}

// OriginLevel is the lowest feature level that knows what a bootstrap entry says.
const OriginLevel = 3

// begin begins this incarnation in the log, and the cluster with it if nobody has begun one before.
func (g *Group) begin(bootstrap bool) {
	commands := []wire.Command{{Op: wire.Boot}}
	if bootstrap && g.bootstraps() {
		// The clock passes the tokens of an earlier cluster meanwhile. As a rule, the election has taken longer.
		if wait := holder.TokenLead - g.local.Age().Truncate(time.Millisecond); wait > 0 && !g.local.Sleep(wait) {
			return
		}
		part := &wire.Part{Origin: bootstrappedEmpty, Token: g.firstToken(g.local.Clock.Now())}
		commands = append(commands, wire.Command{Op: wire.Restore, More: &wire.More{Part: part}})
	}
	if g.local.Err() != nil { // bootstraps may have had no answer: a Boot without the first token must not be the first entry
		return
	}
	g.Boot(commands)
}

// bootstraps reports whether no incarnation of any process has begun in the group. An older version among
// the initial members that are heard is not to stop at what it does not know: the cluster is then
// bootstrapped as that version does it.
func (g *Group) bootstraps() bool {
	if g.local.MaxLevel < OriginLevel || g.bootstrapped() {
		return false
	}
	// What is not seen here may only not have been applied yet.
	if g.Barrier(g.local.Ctx) != nil || g.bootstrapped() {
		return false
	}
	for id, level := range g.local.Host.Levels() {
		if level < OriginLevel {
			g.local.Log.Warn("the tokens of this new cluster begin at 1, so stores that an earlier cluster used refuse them: "+
				"an initial member has an older version", "replica", id, "level", level)
			return false
		}
	}
	return true
}

func (g *Group) bootstrapped() (begun bool) {
	g.Machine.View(func(state lockfsm.View) {
		for range state.Registry().Processes() {
			begun = true
		}
	})
	return begun
}

// saneClock bounds what a wall clock can show: before, it was never set; after, a float64 does
// not hold each microsecond, and stores that keep tokens as one would confuse them.
var saneClock = [2]time.Time{time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)}

// firstToken returns the token above which those of a new cluster begin.
func (g *Group) firstToken(now time.Time) fencing.Token {
	token := min(holder.TokenAt(now), limits.MaxRestoredToken)
	if now.Before(saneClock[0]) || now.After(saneClock[1]) {
		g.local.Log.Warn("the wall clock is wrong, and the tokens of this new cluster begin at its time: stores refuse them "+
			"if they have admitted larger ones. Set the clock and bootstrap the cluster again", "clock", now, "token", token)
	}
	return token
}
