package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// healLimit is how long the story waits for each step towards the new replica's vote.
const healLimit = 30 * time.Second

// A healing is what became of the cluster after a disk was wiped.
type healing struct {
	lost    uint64              // the worker, and the id of the replica whose disk it was
	witness uint64              // the worker that is asked for the members
	toVote  time.Duration       // from the restart; 0 if the vote did not come
	members []quorumlock.Member // at the end of the run
}

// wipeDisk kills a worker, empties its directory, and starts it again with the
// same options. The director makes no change to the members: it only watches.
func (d *director) wipeDisk(ctx context.Context) error {
	leader, err := d.leader(ctx)
	if err != nil {
		return err
	}
	// Not the leader: losing that one was the last fault.
	h, victim := d.healing, d.crew[leader%workers+1]
	h.lost, h.witness = victim.ID, leader
	victim.Kill()
	if _, err := d.await(ctx, reportExited, from(victim.ID)); err != nil {
		return err
	}
	if err := os.RemoveAll(d.replicaDir(victim.ID)); err != nil {
		return err
	}
	d.story.tell("WIPE worker %d (pid %d, SIGKILL): the disk of replica %d is lost, with its log and its votes", victim.ID, victim.Pid(), h.lost)

	started := time.Now()
	p, err := d.restartWorker(victim, "on an empty directory, with the same options")
	if err != nil {
		return err
	}
	if err := d.watchHealing(ctx, started); err != nil {
		return err
	}
	if h.toVote == 0 {
		d.story.tell("worker %d has no vote %s after its start", p.ID, seconds(time.Since(started)))
		return nil // the verdict is for the end, together with the audit
	}
	_, err = d.awaitFirstGrant(ctx, p, started)
	return err
}

// watchHealing tells the changes of the members, until a new one has a vote or a step takes longer than healLimit.
func (d *director) watchHealing(ctx context.Context, started time.Time) error {
	h := d.healing
	lastProgress := started
	reached := make(map[quorumlock.Step]bool) // a step that repeats is no progress
	for told := 0; h.toVote == 0 && time.Since(lastProgress) < healLimit; {
		if err := d.pass(ctx, breather); err != nil {
			return err
		}
		r, err := d.askMembers(ctx)
		if err != nil {
			return err
		}
		for _, c := range r.Changes[told:] {
			if !reached[c.Step] {
				reached[c.Step] = true
				lastProgress = time.Now()
			}
			after := c.At.Sub(started)
			switch c.Step {
			case quorumlock.StepAdded:
				d.story.tell("replica %d is ADDED after %s: the new id of worker %d, which catches up without a vote", c.Replica, seconds(after), h.lost)
			case quorumlock.StepRemoved:
				d.story.tell("replica %d is REMOVED after %s: its id is never used again", c.Replica, seconds(after))
			case quorumlock.StepVotes:
				d.story.tell("replica %d HAS A VOTE after %s", c.Replica, seconds(after))
				h.toVote = after
			}
		}
		told = len(r.Changes)
	}
	return nil
}

func (d *director) askMembers(ctx context.Context) (report, error) {
	witness := d.crew[d.healing.witness]
	if err := witness.Tell(order{Do: orderMembers}); err != nil {
		return report{}, err
	}
	return d.await(ctx, reportMembers, from(witness.ID))
}

// countVoters gets the members by which the healing is judged.
func (d *director) countVoters(ctx context.Context) error {
	r, err := d.askMembers(ctx)
	if err != nil {
		return err
	}
	d.healing.members = r.Members
	d.story.tell("worker %d asks the cluster who votes: replicas %v", r.Worker, d.healing.voters())
	return nil
}

func (h *healing) voters() (ids []uint64) {
	for _, m := range h.members {
		if m.Voting {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func (h *healing) printRecovery(w io.Writer) {
	if h.toVote == 0 {
		fmt.Fprintf(w, "  disk wiped      its new replica had no vote, and made no progress for %v\n", healLimit)
		return
	}
	fmt.Fprintf(w, "  disk wiped      its new replica had a vote %s after the start\n", seconds(h.toVote))
}

// conclude says whether five voters are back. The lost replica does not count:
// until it is removed, it is listed as a voter although it cannot vote.
func (h *healing) conclude(w io.Writer) (healed bool) {
	voters := h.voters()
	if len(voters) != workers || slices.Contains(voters, h.lost) {
		fmt.Fprintf(w, "\nThe cluster has NOT healed: replica %d was lost, and the voters are %v. There should be five others.\n"+
			"This is a bug: please report it with the output above.\n", h.lost, voters)
		return false
	}
	fmt.Fprintf(w, "\nThe cluster has HEALED by itself: replica %d was lost, and five vote again: %v.\n", h.lost, voters)
	return true
}
