package election

import (
	"fmt"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// A standingWarning is a warning in the node's Status that is also logged, but only when it changes.
type standingWarning struct {
	text   string
	remove func()
}

// set replaces the warning, or removes it if err is nil.
func (w *standingWarning) set(call *spreadCall, problem string, err error) {
	if err == nil {
		w.clear()
		return
	}
	text := fmt.Sprintf("spread %s: %s: %s", check.Quote(call.prefix), problem, elections.ShortErrorText(err))
	if text == w.text {
		return
	}
	w.clear()
	withStack(call.log, err).Warn(problem, "err", err)
	w.text = text
	w.remove = door.Elections(call.node).AddWarning(text)
}

func (w *standingWarning) clear() {
	if w.remove != nil {
		w.remove()
	}
	*w = standingWarning{}
}
