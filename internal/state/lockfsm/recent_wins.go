package lockfsm

import "github.com/quorumlock/quorumlock/sessions"

// maxRecentWins covers 16 s at 1,000 scheduled runs a second, in 640 kB.
const maxRecentWins = 1 << 14

// A win is a client's call that has claimed a tick.
type win struct {
	client      sessions.ID
	batch, call uint64
}

// recentWins is a ring buffer. It is not part of the replicated state, so no command may depend on it.
type recentWins struct {
	ring   []win
	oldest int
}

func (r *recentWins) add(w win) {
	if len(r.ring) < maxRecentWins {
		r.ring = append(r.ring, w)
		return
	}
	r.ring[r.oldest], r.oldest = w, (r.oldest+1)%maxRecentWins
}

// RecentWins repeats the results of the calls that have claimed a tick in a client's last numBatches batches. A client
// snapshot shows only each job's last winner. Wins from before the replica's last restore are unknown.
func (v View) RecentWins(p *sessions.Process, numBatches uint64) (results []Effect) {
	client := sessions.ID{Replica: p.Replica, Epoch: p.Epoch}
	for _, w := range v.f.wins.ring {
		if w.client == client && p.Batch-w.batch < numBatches {
			results = append(results, Effect{Kind: CallCompleted, Session: client, RequestSeq: w.call})
		}
	}
	return results
}
