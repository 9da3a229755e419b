package main

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// A baseline is this benchmark, as built at an earlier release.
type baseline struct {
	program string
	lean    string // see built.lean
}

// addedSources have orders that the benchmark lacks up to release d59d7776.
//
//go:embed spread_cost_process.go reads_process.go
var addedSources embed.FS

// findBaseline returns the baseline that the flag names. It builds a git revision in dir.
func findBaseline(ctx context.Context, value, dir string) (*baseline, error) {
	if info, err := os.Stat(value); err == nil && !info.IsDir() {
		program, err := filepath.Abs(value)
		return &baseline{program: program, lean: program}, err
	}
	root, err := output(ctx, ".", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return nil, fmt.Errorf("-baseline %q is no file, and a git revision needs the repository as the current directory: %w", value, err)
	}
	commit, err := output(ctx, root, "git", "rev-parse", "--verify", "--quiet", "--end-of-options", value+"^{commit}")
	if err != nil {
		return nil, fmt.Errorf("-baseline %q is neither a file nor a git revision of this repository. A shallow clone lacks the earlier releases", value)
	}
	built, err := buildRevision(ctx, root, commit, filepath.Join(dir, "baseline-source"))
	if err != nil {
		return nil, fmt.Errorf("-baseline %q: %w", value, err)
	}
	return built, nil
}

// buildRevision builds the benchmark of a commit in the new directory tree.
func buildRevision(ctx context.Context, repository, commit, tree string) (*baseline, error) {
	if err := os.Mkdir(tree, 0o700); err != nil {
		return nil, err
	}
	archive := filepath.Join(tree, "tree.tar")
	if _, err := output(ctx, repository, "git", "archive", "-o", archive, commit); err != nil {
		return nil, err
	}
	if _, err := output(ctx, tree, "tar", "-xf", archive); err != nil {
		return nil, err
	}
	if err := addSources(filepath.Join(tree, "bench")); err != nil {
		return nil, err
	}
	built := &baseline{program: filepath.Join(tree, "full"), lean: filepath.Join(tree, "lean")}
	if _, err := output(ctx, tree, "go", "build", "-o", built.program, "./bench"); err != nil {
		return nil, err
	}
	_, err := output(ctx, tree, "go", "build", "-tags=lean", "-o", built.lean, "./bench")
	return built, err
}

// addSources writes addedSources to a directory, over any files of the same names.
func addSources(dir string) error {
	return fs.WalkDir(addedSources, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		source, err := addedSources.ReadFile(name)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, name), source, 0o600)
	})
}

// checkAnswers rejects a program that is not this benchmark, before a long run depends on it.
func (base *baseline) checkAnswers(ctx context.Context, dir string) error {
	c, err := startChild(base.program, filepath.Join(dir, "baseline.log"))
	if err != nil {
		return fmt.Errorf("-baseline %q must be a build of ./bench: %w", base.program, err)
	}
	defer c.end()
	ctx, cancel := context.WithTimeoutCause(ctx, stallLimit, errors.New("no answer"))
	defer cancel()
	if _, err := c.ask(ctx, order{Do: "weigh"}); err != nil {
		return fmt.Errorf("-baseline %q must be a build of ./bench: %s", base.program, strings.TrimPrefix(err.Error(), "weigh: "))
	}
	return nil
}
