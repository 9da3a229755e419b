// Command remaining lets .ci/run leave out the tests that a run with -short has already completed. It reads the events of that
// run, and prints what go test prints without -json. It then writes the remaining tests to a file, one "PACKAGE TEST" on each line:
//
//	go test -short -json ./... | go run ./internal/testing/remaining FILE
//
// A test is complete if it has passed, and neither it nor a subtest was skipped or has called testenv.Short. Every other test in
// the package's source remains, even one that the run never mentions.
package main

import (
	"fmt"
	"io"
	"os"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go test -short -json ./... | remaining FILE")
		os.Exit(2)
	}
	if err := writeRemaining(os.Stdin, os.Stdout, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "remaining:", err)
		os.Exit(1)
	}
}

func writeRemaining(events io.Reader, report io.Writer, path string) error {
	run, err := readRun(events, report)
	if err != nil {
		return err
	}
	declared, err := declaredTests(run.packages)
	if err != nil {
		return err
	}
	var lines strings.Builder
	for _, test := range declared {
		if !run.isComplete(test) {
			fmt.Fprintln(&lines, test.pkg, test.name)
		}
	}
	return os.WriteFile(path, []byte(lines.String()), 0o666)
}
