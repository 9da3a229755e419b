package quorumlock_test

import (
	"log"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock"
)

// TestMain fails the run if a test left a goroutine. None is ignored.
func TestMain(m *testing.M) { goleak.VerifyTestMain(closingSpares{m}) }

// spares are opened ahead of the examples, which run one at a time and would each wait for an election.
var spares []*quorumlock.Node

// openOne returns an unused cluster of one replica, which is what an example needs. A real
// one has five, each in a process of its own.
func openOne() (*quorumlock.Node, func()) {
	for len(spares) < 8 {
		opts := quorumlock.Dev()
		opts.Owner = "worker-1"
		opts.SessionTTL = time.Minute
		node, err := quorumlock.Open(opts)
		if err != nil {
			log.Fatal(err)
		}
		spares = append(spares, node)
	}
	node := spares[0]
	spares = spares[1:]
	return node, func() { mustClose(node) }
}

type closingSpares struct{ *testing.M }

func (m closingSpares) Run() int {
	code := m.M.Run()
	for _, node := range spares {
		mustClose(node)
	}
	return code
}

func mustClose(node *quorumlock.Node) {
	if err := node.Close(); err != nil {
		log.Fatal(err)
	}
}
