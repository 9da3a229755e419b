//go:build unix

package upgradetest

import (
	"fmt"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

var none protocol.None

// A process runs the driver of one release. It is killed when the test ends.
type process struct {
	t        *testing.T
	name     string
	child    *subprocess.Process
	client   *rpc.Client
	stopping atomic.Bool
}

func spawn(t *testing.T, r *release, role string) *process {
	t.Helper()
	p := &process{t: t, name: role + " of " + r.name}
	replies, stdout, err := os.Pipe()
	require.NoError(t, err)
	defer stdout.Close() // the child has its own copy
	cmd := exec.Command(r.binary)
	cmd.Stdout = stdout
	p.child, err = subprocess.Start(cmd, subprocess.Options{LogFile: filepath.Join(t.TempDir(), "log")})
	require.NoError(t, err)
	p.client = rpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{replies, p.child.Stdin})
	t.Cleanup(func() {
		p.kill()
		_ = replies.Close()
		if t.Failed() {
			log := p.child.ReadLog()
			t.Logf("end of the log of %s:\n%s", p.name, log[max(0, len(log)-4096):])
		}
	})
	return p
}

// call calls a method of the driver. result may be nil.
func (p *process) call(method string, argument, result any) error {
	select {
	case call := <-p.client.Go("Driver."+method, argument, result, nil).Done:
		if call.Error != nil {
			return fmt.Errorf("%s: %s %+v: %w", p.name, method, argument, call.Error)
		}
		return nil
	case <-time.After(testenv.Patience):
		return fmt.Errorf("%s: %s %+v: no answer for %v", p.name, method, argument, testenv.Patience)
	}
}

func (p *process) must(method string, argument any) {
	p.t.Helper()
	require.NoError(p.t, p.call(method, argument, nil))
}

// ask is must for a method with a result.
func ask[T any](p *process, method string, argument any) (result T) {
	p.t.Helper()
	require.NoError(p.t, p.call(method, argument, &result))
	return result
}

func (p *process) kill() {
	p.stopping.Store(true)
	p.child.KillAndWait()
}

func (p *process) shutdown() {
	p.t.Helper()
	p.stopping.Store(true)
	p.must("Shutdown", none)
	p.kill()
}

func (p *process) acquire(name string) protocol.Hold {
	p.t.Helper()
	return ask[protocol.Hold](p, "Acquire", protocol.Request{Name: name})
}

// nextToken acquires and releases a lock, and returns its token.
func (p *process) nextToken(name string) uint64 {
	p.t.Helper()
	hold := p.acquire(name)
	p.must("Release", hold)
	return hold.Token
}

func (p *process) requireBlocked(name string) {
	p.t.Helper()
	require.Zero(p.t, ask[protocol.Hold](p, "Acquire", protocol.Request{Name: name, Try: true}), "granted to %s", p.name)
}

func (p *process) requireSees(hold protocol.Hold) {
	p.t.Helper()
	require.Equal(p.t, []protocol.Hold{hold}, ask[[]protocol.Hold](p, "Holders", hold.Name), "as seen by %s", p.name)
	p.requireBlocked(hold.Name)
}

func (p *process) levels() protocol.Levels {
	p.t.Helper()
	return ask[protocol.Levels](p, "Levels", none)
}

func (p *process) awaitMaxLevel() {
	p.t.Helper()
	testenv.Eventually(p.t, "the feature level rises on "+p.name, func() bool {
		levels := p.levels()
		return levels.InForce == levels.Max
	})
}

func (p *process) members() []protocol.Member {
	p.t.Helper()
	return ask[[]protocol.Member](p, "Members", none)
}
