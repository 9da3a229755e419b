package simulation

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A writeLoss is a way in which a buffered log loses records that its replica has acknowledged.
type writeLoss string

const (
	powerLoss writeLoss = "power loss"
	remount   writeLoss = "remount" // the volume is detached, and mounted again in the same boot

	unseenError  writeLoss = "unseen error"  // a writeback fails, and the process dies before its next sync
	seenError    writeLoss = "seen error"    // the process dies around the sync that reports the error
	lateEviction writeLoss = "late eviction" // the next process still finds the pages in the cache, and loses them later
)

var writeLosses = []writeLoss{powerLoss, remount, unseenError, seenError, lateEviction}

// writeLossOf returns the case that an event of lostWrites plays.
func writeLossOf(e Event) writeLoss { return writeLosses[e.Seed%uint64(len(writeLosses))] }

// Each seed plays one kind of loss. The restarts are so quick that the instances would resume an intact log.
func TestInstancesLoseUnsyncedWrites(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, 2*len(writeLosses), 2), playInstances, func(seed uint64) *Plan {
		d := newDice(seed, "plan of lost writes")
		p := &Plan{Seed: seed, Replicas: pick(d, 1, 2, 3, 3), Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 50 * time.Second,
			Features: []feature{discovery, strictTier, longHolds, lostWrites}}
		if d.chance(.5) {
			p.Features = append(p.Features, clients)
		}
		p.chooseNames(d)
		p.Events = []Event{{Kind: lostWrites, At: 25 * time.Second, Seed: seed}}
		return p
	})
}

// loseWrites makes a majority of the voters, or all pods, lose the end of their logs and restart at once.
func (w *fleet) loseWrites(e Event, d dice, pods []*pod) {
	how := writeLossOf(e)
	voters := w.voters(pods)
	victims := w.take(pick(d, voters, pods), pick(d, len(voters)/2+1, len(pods), len(pods)))
	w.logf("%s at %v", how, namesOf(victims))
	each := func(do func(dice, *pod)) { inParallel(d, victims, do) }
	crash := func(d dice, p *pod) { w.stopInstance(d, p, byCrash) }
	restart := func(_ dice, p *pod) { w.startInstance(p) }
	evict := func(_ dice, p *pod) { w.checkDisk(p, p.cache.Evict()) }

	// A replica that forgets the first grant of this lock repeats a token, or issues a lower one.
	name := "lost writes " + e.At.String()
	w.lockRepeatedly(d, victims, name, 20, w.Election)
	switch how {
	case powerLoss:
		each(crash)
		each(w.losePower)
		each(func(_ dice, p *pod) { p.bootID += "+" })
	case remount:
		each(crash)
		each(w.losePower)
		each(func(_ dice, p *pod) { p.mounts++ })
	case unseenError:
		each(crash)
		each(failWritebackUnseen)
		each(evict)
	case seenError:
		each(func(_ dice, p *pod) { p.cache.FailWriteback() })
		each(evict)
		pause(w.ctx, d.upTo(1200*time.Millisecond))
		each(crash)
	case lateEviction:
		each(crash)
		each(failWritebackUnseen)
		each(restart)
		w.lockRepeatedly(d, victims, name, 1, w.TTL)
		each(evict)
		pause(w.ctx, d.upTo(3*time.Second))
		each(crash)
	}
	each(restart)
	w.lockRepeatedly(d, victims, name, 1, 2*w.TTL)
	each(func(_ dice, p *pod) { w.giveBack(p) })
}

// lockRepeatedly has the first of some pods take and release a lock, and waits for up to wait each time.
func (w *fleet) lockRepeatedly(d dice, pods []*pod, name string, times int, wait time.Duration) {
	if len(pods) == 0 {
		return
	}
	l := read(w.world, &pods[0].life)
	if l == nil {
		return
	}
	k := w.newWorker(l, d.fork())
	for end := w.now() + wait; times > 0 && w.now() < end; times-- {
		k.lock([]string{name}, Terms{Mode: quorumlock.ModeExclusive, Wait: wait}, time.Millisecond)
	}
}

// failWritebackUnseen fails the last writes of a process that has ended. No later process gets the error.
func failWritebackUnseen(_ dice, p *pod) {
	p.cache.FailWriteback()
	p.cache.ForgetErrors()
}

// losePower mostly sets a log back to its last sync, so that nothing in it looks damaged. Otherwise it tears the log.
func (w *fleet) losePower(d dice, p *pod) {
	survival := pick(d, 0, 0, 0, .5)
	own := d.fork() // the number of writes is not reproducible
	w.checkDisk(p, p.cache.LosePower(func() bool { return own.chance(survival) }))
}

func (w *fleet) checkDisk(p *pod, err error) {
	if err != nil {
		w.surprise("the simulated disk of %s: %v", p.name, err)
	}
}
