package list

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// The instance's own answer is {1, 2, 3}.
func TestChooseLatest(t *testing.T) {
	own, later := addrs(1, 2, 3), addrs(1, 2, 4)
	for _, tt := range []struct {
		name    string
		change  func(*report.SharedAnswer)
		members []string
		want    []string
	}{
		{"it is later", func(*report.SharedAnswer) {}, nil, later},
		{"it adds no address", func(a *report.SharedAnswer) { a.Addresses = addrs(1, 2) }, nil, own},
		{"it is from an unlisted instance", func(a *report.SharedAnswer) { a.From = addr(4) }, nil, own},
		{"no cache explains the added address", func(a *report.SharedAnswer) { a.Added = nil }, nil, own},
		{"its list never named the dropped address", func(a *report.SharedAnswer) { a.Removed = nil }, nil, own},
		{"it drops a member", func(*report.SharedAnswer) {}, addrs(3), own},
	} {
		t.Run(tt.name, func(t *testing.T) {
			shared := &report.SharedAnswer{From: addr(2), Addresses: later, Added: addrs(4), Removed: addrs(3)}
			tt.change(shared)
			l := New(timing.MaxAnswerAge)
			l.NoteOwn(own, time.Second, time.Second)
			require.Equal(t, tt.want, l.ChooseLatest(own, []*report.SharedAnswer{shared}, nil, tt.members))
			require.Equal(t, slices.Equal(tt.want, later), l.Shared == shared, "only the chosen answer is passed on")
			require.True(t, l.WasNamed(addr(3)), "an instance at a dropped address must still prevent a founding")

			l.NoteOwn(own, 2*time.Second, time.Second)
			require.Equal(t, tt.want, l.ChooseLatest(own, nil, []*report.SharedAnswer{shared}, tt.members))
			require.Nil(t, l.Shared, "a relayed answer is not relayed again")
		})
	}
}

// Host 1 gets the earlier answers in turn, one each second, and then the last answer.
func TestShare(t *testing.T) {
	for _, tt := range []struct {
		name     string
		earlier  [][]int
		duration time.Duration
		last     []int
		want     *report.SharedAnswer
	}{
		{"an instance was replaced", [][]int{{1, 2}}, timing.SampleTime, []int{1, 4},
			&report.SharedAnswer{From: addr(1), Addresses: addrs(1, 4), Added: addrs(4), Removed: addrs(2)}},
		{"it is too early to rule out samples", [][]int{{1, 2}}, timing.SampleTime - time.Second, []int{1, 4}, nil},
		{"the answers are samples", [][]int{{1, 2}, {1, 3}}, 10 * timing.SampleTime, []int{1, 4}, nil},
		{"no address is new", [][]int{{1, 2}}, timing.SampleTime, []int{1}, nil},
		{"the instance is unlisted", [][]int{{1, 2}}, timing.SampleTime, []int{2, 4}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := New(timing.MaxAnswerAge)
			for i := range int(tt.duration / time.Second) {
				l.NoteOwn(addrs(tt.earlier[i%len(tt.earlier)]...), time.Duration(i)*time.Second, time.Second)
			}
			l.NoteOwn(addrs(tt.last...), tt.duration, time.Second)
			require.Equal(t, tt.want, l.Share(addr(1)))
		})
	}
}
