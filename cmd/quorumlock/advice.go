package main

import (
	"context"
	"net/http"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// This file tells an operator what to do when a name is incomplete, or belongs to another command.

// An advisedError is an error with the operator's next step, which is printed below it.
type advisedError struct {
	error
	step, command string // as for stepAfterLine
}

func (e advisedError) Unwrap() error { return e.error }

// unknownNameStep returns the step for a name that no key or singleton has.
func unknownNameStep(name string) (step, command string) {
	return "No process holds, wants or lists this name. If it is a job, see\n    quorumlock job " + asArgument(name) +
		"\nThe name of a key includes its prefix. Search with", "elections -find " + shellQuote(name)
}

// adviseOnConflict adds the next step to err, if the state of name has made the dashboard reject a retry or a yield.
func (t *tool) adviseOnConflict(ctx context.Context, name string, err error) error {
	if responseStatus(err) != http.StatusConflict {
		return err
	}
	switch e, readErr := readCurrent[api.Election](ctx, t, "election.json", name); {
	case readErr != nil:
		return advisedError{err, "Check the name. That of a key includes its prefix. See the locks in use with", "locks"}
	case e.State == api.StateUnknown:
		step, command := unknownNameStep(name)
		return advisedError{err, step, command}
	case e.Session == "":
		return advisedError{err, "No process runs it at the moment. See why with", "election " + asArgument(name)}
	}
	return advisedError{err, "See its state with", "election " + asArgument(name)}
}

// adviseOnJob adds the next step to err, if readErr says that no job has this name.
func adviseOnJob(name string, err, readErr error) error {
	if err == nil || !isMissingItem(readErr) {
		return err
	}
	return advisedError{err, "quorumlock jobs lists the jobs. If this is a key or a singleton, see", "election " + asArgument(name)}
}
