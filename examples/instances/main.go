// Command instances runs a service as identical processes, with no fixed addresses and no durable disks, and does to
// them what Kubernetes does to a Deployment.
//
//	go run ./examples/instances          the whole story, about five minutes
//	go run ./examples/instances -short   three instances and a rolling update
//
// The service is scaled to 1, 12, 2, 0 and 5 instances, updated, and recreated. Then one instance is killed, then three
// voters at once, and then three more while the list of addresses is cached. Each instance campaigns for a singleton,
// claims the runs of a cron job, and writes to a store that checks fencing tokens.
//
// The exit status is 0 only if the audit at the end holds. It compares the times at which the instances wrote, so do
// not set the clock during a run.
//
// service.go is the part to copy. story.go has the steps, deployment.go stands for Kubernetes, and audit.go judges.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
)

const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitInterrupted = 130
)

func main() {
	if os.Getenv(instanceEnv) != "" {
		os.Exit(instanceMain())
	}
	runtime.LockOSThread() // see crew.Start
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("instances", flag.ContinueOnError)
	flags.SetOutput(stderr)
	short := flags.Bool("short", false, "only start three instances and update them")
	verbose := flags.Bool("v", false, "show the log lines of the library")
	if status, ok := crew.ParseFlags(flags, args); !ok {
		return status
	}
	story := fullStory
	if *short {
		story = shortStory
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Ignore(syscall.SIGPIPE) // a closed output must not skip the cleanup
	dir, err := os.MkdirTemp("", "instances-")
	if err != nil {
		fmt.Fprintln(stderr, "instances:", err)
		return exitFailed
	}
	defer os.RemoveAll(dir)
	d, err := newDeployment(dir, *verbose)
	if err != nil {
		fmt.Fprintln(stderr, "instances:", err)
		return exitFailed
	}
	fmt.Fprint(stdout, "Each step lasts until all instances work again. A new cluster first waits until the locks of\nany earlier one have expired.\n\n")
	err = play(ctx, d, story, stdout)
	d.close()
	if ctx.Err() != nil {
		fmt.Fprintln(stderr, "instances: interrupted")
		return exitInterrupted
	}
	if err != nil {
		fmt.Fprintln(stderr, "instances:", err) // the audit fails too, since the step did not resume
	}
	return verdict(stdout, d.history.audit())
}

// verdict prints the audit and returns the exit status.
func verdict(out io.Writer, checks []check) int {
	fmt.Fprintln(out)
	status := exitOK
	for _, c := range checks {
		if len(c.violations) == 0 {
			fmt.Fprintln(out, "ok    ", c.claim)
			continue
		}
		status = exitFailed
		fmt.Fprintln(out, "WRONG ", c.claim)
		for _, v := range c.violations {
			fmt.Fprintln(out, "        ", v)
		}
	}
	if status == exitOK {
		fmt.Fprintln(out, "\nThe audit HOLDS.")
	} else {
		fmt.Fprintln(out, "\nThe audit FAILS.")
	}
	return status
}
