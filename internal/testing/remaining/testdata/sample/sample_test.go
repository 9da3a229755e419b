package sample

import (
	"flag"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	if err := flag.Set("test.skip", "Example_hidden"); err != nil {
		panic(err)
	}
	m.Run()
}

func TestComplete(t *testing.T) {
	t.Run("subtest", func(t *testing.T) { t.Log("the log of a test that passes") })
}

func TestSlow(t *testing.T) { testenv.SkipSlow(t) }

func TestSkippedSubtest(t *testing.T) {
	t.Run("subtest", func(t *testing.T) { t.Skip("a program is missing") })
}

func TestSized(t *testing.T) { testenv.Sized(t, 2, 1) }

func TestSizedInAParallelBubble(t *testing.T) {
	t.Run("subtest", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) { testenv.Sized(t, 2, 1) })
	})
}

func TestFails(t *testing.T) {
	t.Run("subtest", func(t *testing.T) { t.Error("the reason of a failure") })
}

func Example_complete() {
	fmt.Println("ok")
	// Output: ok
}

func Example_hidden() {
	fmt.Println("ok")
	// Output: ok
}
