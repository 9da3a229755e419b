package simlog

// An event wakes the goroutines that wait for it, and costs nothing while none does. Sim.Mu guards it.
type event struct{ c chan struct{} }

// next returns a channel that the next broadcast closes.
func (e *event) next() <-chan struct{} {
	if e.c == nil {
		e.c = make(chan struct{})
	}
	return e.c
}

func (e *event) broadcast() {
	if e.c != nil {
		close(e.c)
		e.c = nil
	}
}
