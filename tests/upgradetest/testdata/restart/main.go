// Command restart measures how large the log grows under load, and how much memory a restart then takes.
// It runs replicas as processes on loopback, kills them after the load, starts them again, and removes their
// files. It reads /proc, so it needs Linux.
//
// With -writer, another build of this command writes the directories, such as one against an earlier release.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

var (
	replicas = flag.Int("replicas", 3, "number of replica processes")
	groups   = flag.Int("groups", 1, "number of Raft groups")
	callers  = flag.Int("callers", 1000, "concurrent callers, over all replicas")
	pairs    = flag.Int("pairs", 2000, "acquire and release pairs of each caller")
	value    = flag.Int("value", 400, "bytes in the value of each lock")
	writer   = flag.String("writer", "", "the build that runs the load (default: this one)")
	timeout  = flag.Duration("timeout", 10*time.Minute, "limit for the whole run")
)

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	run := measure
	if flag.NArg() > 0 {
		run = serve
	}
	err := run(ctx)
	cancel()
	if err != nil {
		log.Fatal(err)
	}
}

func measure(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "restart")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	addresses, err := freeAddresses(*replicas)
	if err != nil {
		return err
	}
	phases := [][2]string{{self, "load"}, {self, "restart"}}
	if *writer != "" {
		phases = [][2]string{{*writer, "load"}, {*writer, "restart"}, {self, "restart"}}
	}
	for _, p := range phases {
		if err := runPhase(ctx, p[0], p[1], dir, addresses); err != nil {
			return fmt.Errorf("%s by %s: %w", p[1], p[0], err)
		}
	}
	return nil
}

func freeAddresses(n int) (addresses []string, err error) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer func() { _ = l.Close() }()
		addresses = append(addresses, l.Addr().String())
	}
	return addresses, nil
}

// runPhase starts all replicas, reports on them once each has done its work, and kills them.
func runPhase(ctx context.Context, program, phase, dir string, addresses []string) error {
	begun := time.Now()
	var outputs []io.Reader
	var pids []int
	for i := range addresses {
		id := strconv.Itoa(i + 1)
		args := append(append([]string{}, os.Args[1:]...), phase, id, filepath.Join(dir, id))
		cmd := exec.CommandContext(ctx, program, append(args, addresses...)...)
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		if err = errors.Join(err, cmd.Start()); err != nil {
			return err
		}
		defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
		outputs, pids = append(outputs, out), append(pids, cmd.Process.Pid)
	}
	for i, out := range outputs {
		if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
			return fmt.Errorf("replica %d ended early: %w", i+1, err)
		}
	}
	fmt.Printf("%s by %s: %v\n", phase, filepath.Base(program), time.Since(begun).Round(100*time.Millisecond))
	time.Sleep(2 * time.Second) // for a snapshot that is under way
	for i, pid := range pids {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		peak := regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindSubmatch(status)
		if peak == nil {
			return errors.Join(fmt.Errorf("no VmHWM for replica %d", i+1), err)
		}
		kib, _ := strconv.Atoi(string(peak[1])) // only digits match
		fmt.Printf("  replica %d: directory %d MB, peak memory %d MB\n", i+1, size(filepath.Join(dir, strconv.Itoa(i+1)))/1e6, kib*1024/1e6)
	}
	return nil
}

// size skips files that the running replica removes meanwhile.
func size(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			total += info.Size()
		}
		return nil
	})
	return total
}

// serve is one replica. Its arguments are the phase, its id, its directory and the addresses of all.
func serve(ctx context.Context) error {
	id, err := strconv.ParseUint(flag.Arg(1), 10, 64)
	if err != nil || flag.NArg() < 4 {
		return fmt.Errorf("unexpected arguments %q", flag.Args())
	}
	members := make(map[uint64]string)
	for i, address := range flag.Args()[3:] {
		members[uint64(i+1)] = address
	}
	node, err := quorumlock.Open(quorumlock.Options{ReplicaID: id, Address: members[id], Dir: flag.Arg(2), Members: members, Groups: *groups})
	if err != nil {
		return err
	}
	if err := node.Ready(ctx); err != nil { // the whole log is applied by then
		return err
	}
	if flag.Arg(0) == "load" {
		if err := load(ctx, node, int(id)); err != nil {
			return err
		}
	}
	fmt.Println("done")
	<-ctx.Done()
	return ctx.Err()
}

// load runs this replica's share of the callers, each on a name of its own.
func load(ctx context.Context, node *quorumlock.Node, id int) error {
	option := quorumlock.Value(strings.Repeat("v", *value))
	errs := make([]error, *callers)
	var running sync.WaitGroup
	for caller := id - 1; caller < *callers; caller += *replicas {
		running.Go(func() {
			name := fmt.Sprint("invoice/", caller)
			for i := 0; i < *pairs && errs[caller] == nil; i++ {
				hold, err := node.Acquire(ctx, name, option)
				if err == nil {
					err = hold.Release(ctx)
				}
				errs[caller] = err
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
