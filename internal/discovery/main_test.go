package discovery

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.TuneForBubbles()
	goleak.VerifyTestMain(m)
}
