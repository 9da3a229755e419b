package forward

import "time"

// All durations of this package derive from Endpoint.Unit. They only pace attempts, so no lease depends on them. A call
// needs no timeout here: it ends with its context, or when its stream closes because the other end has fallen silent.

// leaderRetryInterval is the longest pause before an administrative call looks for the leader again. A unit is at least
// an election timeout, so the call looks several times during an election.
func (e *Endpoint) leaderRetryInterval() time.Duration { return e.Unit / 4 }

// hedgeDelay is how long a dial or a hedged call has before another begins beside it. It ends neither. With half a unit,
// a second voter is asked well before the stream to a silent voter closes.
func (f *ServiceForwarder) hedgeDelay() time.Duration { return f.endpoint.Unit / 2 }

// redialDelay is how long new calls skip a voter whose dial or stream has failed. It equals hedgeDelay, so that failing
// dials follow each other no faster than hanging dials do.
func (f *ServiceForwarder) redialDelay() time.Duration { return f.hedgeDelay() }
