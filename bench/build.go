package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// library is the module that is measured.
const library = "github.com/quorumlock/quorumlock"

// built are programs that are compiled before the time begins to count.
type built struct {
	lean program // this program without the peers, for one replica in a process
}

// A program is what was compiled, or why it was not.
type program struct {
	path string
	err  error
}

// build compiles what the jobs need into dir.
func (b *bench) build(ctx context.Context, dir string) {
	b.built.lean.err = errors.New("not compiled")
	if !b.has(quorumlockName) {
		return
	}
	if b.wants(busyJob) || b.wants(processesJob) || b.wants(slotsJob) ||
		b.wants(healingJob) || b.wants(serviceJob) || b.wants(mixJob) || b.wants(coldJob) || b.wants(surgeJob) || b.wants(thinJob) ||
		b.wants(holdJob) || b.wants(holdManyJob) || b.wants(burstJob) || b.wants(spreadJob) || b.wants(spreadCostJob) || b.wants(cronJob) ||
		b.wants(spreadLoadJob) || b.wants(routerJob) {
		fmt.Fprintln(b.progress, "compiling one replica")
		b.built.lean = compile(ctx, filepath.Join(dir, "replica"), "-tags=lean", library+"/bench")
	}
}

// compile runs go build, which writes the program to path.
func compile(ctx context.Context, path string, args ...string) program {
	if _, err := output(ctx, ".", "go", append([]string{"build", "-o", path}, args...)...); err != nil {
		return program{err: err}
	}
	return program{path: path}
}

// output runs a command in a directory, and returns what it has printed.
func output(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	subprocess.NewGroup(cmd)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(bytes.TrimSpace(out)), nil
}
