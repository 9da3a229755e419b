package gatewaytest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// An interpreter has the oldest version that its client supports.
type interpreter struct {
	language, program string
	major, minor      int
}

var (
	python = interpreter{"Python", "python3", 3, 10}
	node   = interpreter{"Node", "node", 26, 0}
)

func checkInterpreters(ctx context.Context) error {
	return errors.Join(python.check(ctx), node.check(ctx))
}

func (i interpreter) check(ctx context.Context) error {
	need := fmt.Sprintf("one worker needs %s %d.%d or later", i.language, i.major, i.minor)
	out, err := exec.CommandContext(ctx, i.program, "--version").CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%s, but %s is not on PATH", need, i.program)
	}
	said := strings.TrimSpace(string(out))
	if err != nil {
		return fmt.Errorf("%s, but %s --version failed with %q: %w", need, i.program, said, err)
	}
	version := regexp.MustCompile(`(?m)^(?:Python |v)(\d+)\.(\d+)\S*`).FindStringSubmatch(said)
	if version == nil {
		return fmt.Errorf("%s, but %s --version says %q", need, i.program, said)
	}
	major, _ := strconv.Atoi(version[1])
	minor, _ := strconv.Atoi(version[2])
	if major < i.major || major == i.major && minor < i.minor {
		return fmt.Errorf("%s, but %s is %s", need, i.program, version[0])
	}
	return nil
}

// layOutScripts copies the workers to dir, and the clients to where their imports find them. That stands in for
// pip and npm, and keeps Python's bytecode out of the checkout.
func layOutScripts(dir string) error {
	clients, err := findClients()
	if err != nil {
		return err
	}
	manifest, err := os.ReadFile(filepath.Join(clients, "node", "package.json"))
	if err != nil {
		return err
	}
	module := filepath.Join(dir, "node_modules", "quorumlock")
	return errors.Join(
		os.CopyFS(dir, os.DirFS(filepath.Join(clients, "..", "examples", "gateway"))),
		os.CopyFS(filepath.Join(dir, "quorumlock"), os.DirFS(filepath.Join(clients, "python", "src", "quorumlock"))),
		os.CopyFS(filepath.Join(module, "src"), os.DirFS(filepath.Join(clients, "node", "src"))),
		os.WriteFile(filepath.Join(module, "package.json"), manifest, 0o600),
	)
}

// findClients searches upwards from the working directory. The clients are outside this module, so it cannot embed them.
func findClients() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		clients := filepath.Join(dir, "clients")
		if _, err := os.Stat(filepath.Join(clients, "python", "src", "quorumlock")); err == nil {
			return clients, nil
		}
		if filepath.Dir(dir) == dir {
			return "", errors.New("run this in a clone of quorumlock: the workers import clients/python and clients/node")
		}
		dir = filepath.Dir(dir)
	}
}
