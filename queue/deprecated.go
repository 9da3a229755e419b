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
func (l *Queue) Bar(d Delay) { l.AddDelay(d) }

// Bars is the former name of Queue.Delays.
//
// Deprecated: Use [Queue.Delays].
func (l *Queue) Bars() []Delay { return l.Delays() }

// Lift is the former name of Queue.EndDelay.
//
// Deprecated: Use [Queue.EndDelay].
func (l *Queue) Lift(id uint64) { l.EndDelay(id) }
