package queue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDeprecatedBarDelaysGrants(t *testing.T) {
	var line Line
	bar, claim := Bar{ID: 7, For: time.Second}, &Claim{Mode: Exclusive}
	line.Bar(bar)
	line.Wait(claim)
	require.Same(t, &line, claim.Line())
	require.Equal(t, []Bar{bar}, line.Bars())
	require.Nil(t, line.Next())
	line.Lift(bar.ID)
	require.Same(t, claim, line.Next())
}
