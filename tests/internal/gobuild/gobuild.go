// Package gobuild builds the programs that tests run.
package gobuild

import (
	"fmt"
	"os/exec"
	"slices"
)

// A Program is a main package.
type Program struct {
	Dir  string   // where the go command runs
	Env  []string // added to the environment
	Args []string // build flags, and then the package or its files
}

// Build writes the executable to an absolute path.
func (p Program) Build(path string) error {
	// go build links each time, while go run keeps the executable in the build cache. This runs "cp EXECUTABLE path".
	cmd := exec.Command("go", slices.Concat([]string{"run", "-exec=cp"}, p.Args, []string{path})...)
	cmd.Dir = p.Dir
	cmd.Env = append(cmd.Environ(), p.Env...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s in %s: %w\n%s", cmd, p.Dir, err, output)
	}
	return nil
}
