package lockfsm

// tickBounds holds the highest tick of each length in decimal digits. One bound would not do, because a tick's length
// decides whether it reads as seconds, milliseconds or a smaller unit. The bounds include the jobs that were forgotten since
// this replica's last restore. So they are not part of the replicated state, and no command may depend on them.
type tickBounds [19]int64 // the largest int64 has 19 digits

func (b *tickBounds) raise(tick int64) {
	i := 0
	for rest := tick; rest >= 10; rest /= 10 {
		i++
	}
	b[i] = max(b[i], tick)
}

// TickBounds returns an upper bound of the jobs' ticks for each length in decimal digits. If no bound reads as a time in
// the future, no job's tick does.
func (v View) TickBounds() []int64 { return v.f.tickBounds[:] }
