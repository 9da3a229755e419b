package lockfsm_test

import (
	"testing"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
)

func init() {
	lockfsm.NewObserver = func(t testing.TB) lockfsm.Observer { return lockfsmtest.NewChecker(t) }
}
