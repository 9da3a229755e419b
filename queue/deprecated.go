package queue

// Line is the former name of Queue.
//
// Deprecated: Use [Queue].
type Line = Queue

// Bar is the former name of Delay.
//
// Deprecated: Use [Delay].
type Bar = Delay

// Line is the former name of Claim.Queue.
//
// Deprecated: Use [Claim.Queue].
func (c *Claim) Line() *Queue { return c.Queue() }

// Bar is the former name of Queue.AddDelay.
//
// Deprecated: Use [Queue.AddDelay].
func (q *Queue) Bar(d Delay) { q.AddDelay(d) }

// Bars is the former name of Queue.Delays.
//
// Deprecated: Use [Queue.Delays].
func (q *Queue) Bars() []Delay { return q.Delays() }

// Lift is the former name of Queue.EndDelay.
//
// Deprecated: Use [Queue.EndDelay].
func (q *Queue) Lift(id uint64) { q.EndDelay(id) }
