package crash

import "testing"

// TestComplete has the name of a test that passes in another package.
func TestComplete(t *testing.T) {
	go panic("the reason of a crash")
	select {}
}

func TestAfterTheCrash(t *testing.T) {}
