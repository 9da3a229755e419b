package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/crew"
)

const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitInterrupted = 130
)

// options are what a run is told.
type options struct {
	length   time.Duration
	seed     uint64
	groups   int
	isolated bool // network namespaces and disks
	verbose  bool

	wipe         bool // disks are lost and the list changes too
	replacements int  // so many disks are lost in a row, in place of the faults
	instances    int  // so many identical instances run, in place of the replicas and clients
}

// Main runs the torture with the arguments of this process, or one of the workers that it starts from the same
// executable. It returns the exit status.
func Main() int {
	if os.Getenv(workerEnv) != "" {
		return workerMain()
	}
	// See crew.Start: the workers are tied to the thread that starts them. Namespaces
	// belong to a thread, too.
	runtime.LockOSThread()
	return run(os.Args[1:], os.Stdout, os.Stderr)
}

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("torture", flag.ContinueOnError)
	flags.SetOutput(stderr)
	var o options
	flags.DurationVar(&o.length, "for", 30*time.Second, "how long to hurt them")
	flags.Uint64Var(&o.seed, "seed", 0, "of the faults; 0 for a new one")
	flags.IntVar(&o.groups, "groups", 1, fmt.Sprintf("of Raft, over which the names are spread: 1 to %d", maxGroups))
	list := flags.String("faults", "", "which faults, with commas between: "+strings.Join(faultNames(allFaults), ", ")+
		"; with -instances: "+strings.Join(faultNames(instanceFaults), ", ")+"; default: all that can be done here")
	loopback := flags.Bool("loopback", false, "make no network namespaces and disks, even as root on Linux")
	flags.BoolVar(&o.wipe, "wipe", false, "run the replicas with Options.Peers, and also lose disks and change the list")
	flags.IntVar(&o.replacements, "replacements", 0, "replace so many disks in a row and end, in place of the faults and of -for")
	flags.IntVar(&o.instances, "instances", 0, fmt.Sprintf("run so many identical instances with Options.Discover: %d to %d", minInstances, maxInstances))
	flags.BoolVar(&o.verbose, "v", false, "show the log lines of the library")
	if status, ok := crew.ParseFlags(flags, args); !ok {
		return status
	}
	if o.length <= 0 {
		fmt.Fprintf(stderr, "torture: -for %v: must be longer than nothing\n", o.length)
		return exitUsage
	}
	if o.groups < 1 || o.groups > maxGroups {
		fmt.Fprintf(stderr, "torture: -groups %d: must be 1 to %d\n", o.groups, maxGroups)
		return exitUsage
	}
	if o.replacements < 0 || o.replacements > 0 && (o.wipe || *list != "") {
		fmt.Fprintf(stderr, "torture: -replacements %d: must be positive, and without -wipe and -faults\n", o.replacements)
		return exitUsage
	}
	all := allFaults
	if o.instances != 0 {
		if o.instances < minInstances || o.instances > maxInstances || o.wipe {
			fmt.Fprintf(stderr, "torture: -instances %d: must be %d to %d, and without -wipe\n", o.instances, minInstances, maxInstances)
			return exitUsage
		}
		all, *loopback = instanceFaults, true
	}
	o.isolated = !*loopback && runtime.GOOS == "linux" && os.Geteuid() == 0
	faults, err := chooseFaults(all, *list, o.isolated, o.wipe)
	if err != nil {
		fmt.Fprintln(stderr, "torture:", err)
		return exitUsage
	}
	for o.seed == 0 {
		o.seed = rand.Uint64() >> 32 // short, to be typed
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// The store writes to killed workers, so SIGPIPE says nothing about the output.
	signal.Ignore(syscall.SIGPIPE)
	dir, err := os.MkdirTemp("", "torture-")
	if err != nil {
		fmt.Fprintln(stderr, "torture:", err)
		return exitFailed
	}
	defer os.RemoveAll(dir)
	return torture(ctx, o, faults, dir, &outlet{stdout, stop}, stderr)
}

// An outlet ends the run when whoever read the output has gone, so that the workers
// and their files do not stay behind.
type outlet struct {
	io.Writer
	gone func()
}

func (o *outlet) Write(text []byte) (int, error) {
	n, err := o.Writer.Write(text)
	if err != nil {
		o.gone()
	}
	return n, err
}

// torture does it, and shows what came of it.
func torture(ctx context.Context, o options, faults []fault, dir string, stdout, stderr io.Writer) int {
	where := "on the loopback"
	if o.isolated {
		where = "each with a network and a disk of its own"
	}
	if o.groups > 1 {
		where += fmt.Sprintf(", %d groups", o.groups)
	}
	length := o.length.String()
	if o.replacements > 0 {
		length, faults = fmt.Sprintf("%d replacements", o.replacements), []fault{replacement}
	}
	fmt.Fprintf(stdout, "torture: seed %d, %d processes, %s, for %s\n", o.seed, o.size(), where, length)
	d := &director{options: o, dir: dir, out: stdout, rng: rand.New(rand.NewPCG(o.seed, 0)), begin: machineTime(),
		faults: faults, results: make(map[string]*result), history: newHistory(), crew: make(map[uint64]*crew.Process),
		rates: make(map[uint64]float64), seen: make(map[uint64]sight), idle: make(map[uint64]bool), words: make(map[uint64]string), news: make(chan struct{}, 1),
		standings: make(map[uint64]standing), places: make(map[uint64]uint64), startedAt: make(map[uint64]int64)}
	err := d.run(ctx)
	if d.store != nil {
		d.table(stdout)
	}
	switch {
	case ctx.Err() != nil:
		fmt.Fprintln(stderr, "torture: interrupted; the workers are ended")
		return exitInterrupted
	case err != nil:
		fmt.Fprintln(stderr, "torture:", err)
		return exitFailed
	}
	return d.verdict(stdout)
}
