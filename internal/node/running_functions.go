package node

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/locktype"
)

// minGraceAfterLoss is the least time that a function gets to return after its lock was lost.
const minGraceAfterLoss = 10 * time.Second

// runningFunctions holds the program's functions that run under a lock. The liveness probe looks at their holds, so a
// function costs no timer and no goroutine.
type runningFunctions struct{ byHold sync.Map } // holdctx.Hold to runningFunction

type runningFunction struct {
	grace    time.Duration
	isLogged bool
}

// TrackFunction tells CheckFunctions that a function runs under a hold, until returned is called. The function may
// outlast the loss of the lock by grace, and by 10 s at least.
func (n *Node) TrackFunction(hold holdctx.Hold, grace time.Duration) (returned func()) {
	n.functions.byHold.Store(hold, runningFunction{grace: max(grace, minGraceAfterLoss)})
	return func() { n.functions.byHold.Delete(hold) }
}

// CheckFunctions returns an error if a function has outlasted the loss of its lock for too long. Such a function may be
// working beside the next holder, and only a restart can stop it.
func (n *Node) CheckFunctions() error {
	for hold, value := range n.functions.byHold.Range {
		f := value.(runningFunction)
		lost, isLost := errors.AsType[*locktype.LostError](hold.(holdctx.Hold).Err())
		if !isLost || n.manager.Clock.Now().Sub(lost.At) < f.grace {
			continue
		}
		// Kubernetes does not record the body of a failed probe, so the log must say why the process is restarted.
		if !f.isLogged && n.functions.byHold.CompareAndSwap(hold, f, runningFunction{grace: f.grace, isLogged: true}) {
			n.manager.Log.Error("the liveness probe fails: a function still runs after its lock was lost",
				"lock", lost.Name, "token", lost.Token, "for", f.grace)
		}
		return fmt.Errorf("a function still runs %v after its lock %s was lost", f.grace, check.Quote(lost.Name))
	}
	return nil
}
