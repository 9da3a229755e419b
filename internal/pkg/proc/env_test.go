package proc

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestOnStopRunsEachFunctionOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, reasons := meteredEnv(nil), make(chan error, 8)
		report := func() {
			reasons <- e.Err()
			<-t.Context().Done() // must delay neither the caller nor the other functions
		}
		e.OnStop(report)
		e.OnStop(report)
		synctest.Wait()
		require.Empty(t, reasons)

		e.Mu.Lock()
		e.StopLocked(io.EOF)
		e.StopLocked(io.ErrClosedPipe)
		e.Mu.Unlock()
		synctest.Wait()
		require.Len(t, reasons, 2)

		e.OnStop(report)
		synctest.Wait()
		require.Len(t, reasons, 3)
		for range 3 {
			require.Equal(t, io.EOF, <-reasons)
		}
	})
}
