package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A test is a top-level test, fuzz target or example.
type test struct{ pkg, name string }

// An event is a line of go test -json. See go doc test2json.
type event struct{ Action, Package, Test, Output, Key string }

// A run is the outcome of go test.
type run struct {
	report   io.Writer
	packages []string
	passed   map[test]bool
	partial  map[test]bool             // it or a subtest was skipped or shortened
	output   map[test]*strings.Builder // of the tests that have not ended
}

// readRun reads events to their end. It reports the result of each package, and the output of each test that has not passed.
func readRun(events io.Reader, report io.Writer) (*run, error) {
	r := &run{report: report, passed: make(map[test]bool), partial: make(map[test]bool), output: make(map[test]*strings.Builder)}
	for decoder := json.NewDecoder(events); ; {
		var e event
		err := decoder.Decode(&e)
		switch {
		case errors.Is(err, io.EOF) && len(r.packages) == 0:
			return nil, errors.New("the input names no package: it must be the output of go test -json")
		case errors.Is(err, io.EOF):
			return r, nil
		case err != nil:
			return nil, fmt.Errorf("the input must be the output of go test -json: %w", err)
		case e.Test == "":
			r.addPackageEvent(e)
		default:
			r.addTestEvent(e)
		}
	}
}

func (r *run) addPackageEvent(e event) {
	switch e.Action {
	case "start":
		r.packages = append(r.packages, e.Package)
	case "output", "build-output":
		if e.Output != "PASS\n" {
			fmt.Fprint(r.report, e.Output)
		}
	case "fail":
		// A crash or a timeout ends the process, and its tests get no result.
		for t := range r.output {
			if t.pkg == e.Package {
				r.reportOutput(t)
			}
		}
	}
}

func (r *run) addTestEvent(e event) {
	name, _, isSubtest := strings.Cut(e.Test, "/")
	t := test{e.Package, name}
	if e.Action == "skip" || e.Key == testenv.ShortenedAttr {
		r.partial[t] = true
	}
	if e.Action == "output" {
		r.keepOutput(t, e.Output)
	}
	if isSubtest {
		return
	}
	switch e.Action {
	case "pass":
		r.passed[t] = true
		delete(r.output, t)
	case "skip":
		delete(r.output, t)
	case "fail":
		r.reportOutput(t)
	}
}

func (r *run) keepOutput(t test, text string) {
	if r.output[t] == nil {
		r.output[t] = new(strings.Builder)
	}
	r.output[t].WriteString(text)
}

func (r *run) reportOutput(t test) {
	if output := r.output[t]; output != nil {
		fmt.Fprint(r.report, output)
	}
	delete(r.output, t)
}

func (r *run) isComplete(t test) bool { return r.passed[t] && !r.partial[t] }
