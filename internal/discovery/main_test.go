package discovery

import (
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.TuneForBubbles()
	m.Run()
}
