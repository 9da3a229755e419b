// Command torture hurts seven processes that lock through each other, for as long as it
// is told, and holds all that their callers saw against what is promised.
//
//	go run ./examples/torture               half a minute
//	go run ./examples/torture -for 30m      longer
//	go run ./examples/torture -faults stop  one kind of harm only
//	go run ./examples/torture -seed 7       the same faults in the same order
//	go run ./examples/torture -groups 3     the names are spread over three Raft groups
//	go run ./examples/torture -wipe         disks are lost and the list changes too
//	go run ./examples/torture -replacements 300
//	go run ./examples/torture -instances 30 -for 30m
//
// With -wipe or -replacements the replicas have Options.Peers, so their ids change, and a worker's number is only
// its place. -replacements loses one disk after the other, each once the last has healed, and does no other harm.
// A cluster that is founded from Peers grants nothing for 10 s, so these runs begin later.
//
// The fault resize, which needs -wipe, shortens Peers to three addresses and lengthens it to five again. Each half is
// a rolling restart, before or after two processes stop or start on empty directories. Some restarts lose the disk
// too, if the quorum survives that. After each half the voters must be exactly the listed addresses.
//
// With -instances the workers are so many identical instances with Options.Discover, on the loopback, and have faults
// of their own: see instance_faults.go. They also claim planned runs, and do not call the lock service. With
// -replacements, one voter after the other is replaced by an instance at a new address.
//
// Otherwise each worker is a process of its own. Five have a replica, and two are clients without one, over package
// remote. Each also calls the lock service as a program in another language would. As root on
// Linux each also has a network namespace and a small disk of its own, so that packets
// can be lost, late or cut off in one direction, and a disk can be full; they have no
// name and are gone with the processes. Elsewhere all share the loopback, and what is
// left is to kill, stop and restart processes, and what a process can do to itself: on
// Linux an fsync that fails, and on amd64 clocks that go at another rate.
//
// A seed gives the same faults in the same order, for as long. Who leads and is hit, and
// what the processes do meanwhile, depends on the machine: it repeats the harm and not
// the run.
//
// It ends with a table, and with status 0 only if nothing that is promised was broken.
//
// Where to read: client.go and service_claim.go are what is done with locks,
// history.go and models.go how that is judged, nemesis.go, harm.go, starve.go, wipe.go and resize.go what
// goes wrong, store.go what the token is for.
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

	"github.com/quorumlock/quorumlock/examples/internal/crew"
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

func main() {
	if os.Getenv(workerEnv) != "" {
		os.Exit(workerMain())
	}
	// See crew.Start: the workers are tied to the thread that starts them. Namespaces
	// belong to a thread, too.
	runtime.LockOSThread()
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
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
		standings: make(map[uint64]standing), places: make(map[uint64]uint64)}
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
