package quorumlock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// freeAddress returns an address of this machine that nobody else gets until free is called.
func freeAddress() (addr string, free func()) {
	addrs, free, err := ports.Claim("127.0.0.1", 1)
	if err != nil {
		log.Fatal(err)
	}
	return addrs[0], free
}

func ExampleNode_Do() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	err := node.Do(ctx, "invoice/4711", func(ctx context.Context, token fencing.Token) error {
		// ctx ends when the lock is lost. The token goes with every write.
		fmt.Println("paying with a token:", !token.IsZero())
		return nil
	})
	fmt.Println(err)
	// Output:
	// paying with a token: true
	// <nil>
}

func ExampleNode_TryAcquire() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	hold, err := node.TryAcquire(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	_, err = node.TryAcquire(ctx, "report")
	if held, ok := errors.AsType[*quorumlock.HeldError](err); ok {
		fmt.Println("held by", held.Holders[0].Owner)
	}
	fmt.Println(hold.Release(ctx))
	// Output:
	// held by worker-1
	// <nil>
}

func ExampleNode_Acquire() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	first, err := node.Acquire(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err = node.Acquire(short, "report")
	fmt.Println(errors.Is(err, context.DeadlineExceeded)) // and ErrHeld, if the request reached the queue

	_ = first.Release(ctx)
	second, err := node.Acquire(ctx, "report")
	fmt.Println(second.Token() > first.Token(), err)
	// Output:
	// true
	// true <nil>
}

// A second session of one process is another holder, whose locks come free
// together.
func ExampleNode_OpenSession() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	session, err := node.OpenSession(ctx, quorumlock.Owner("importer"), quorumlock.TTL(30*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	hold, err := session.Acquire(ctx, "warehouse/7")
	if err != nil {
		log.Fatal(err)
	}
	_ = session.Close(ctx)
	fmt.Println(errors.Is(hold.Err(), quorumlock.ErrLost))
	_, err = node.TryAcquire(ctx, "warehouse/7")
	fmt.Println(err)
	// Output:
	// true
	// <nil>
}

func ExampleNode_Describe() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	hold, err := node.Acquire(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	info, err := node.Describe(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	for _, h := range info.Holders {
		fmt.Printf("%s is held by %s, with our token: %t, %d wait\n", info.Name, h.Owner, h.Token == hold.Token(), len(info.Waiters))
	}
	// Output:
	// report is held by worker-1, with our token: true, 0 wait
}

func ExampleNode_List() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	for _, name := range []string{"invoice/3", "invoice/1", "invoice/2", "report"} {
		if _, err := node.Acquire(ctx, name); err != nil {
			log.Fatal(err)
		}
	}
	for lock, err := range node.List(ctx, "invoice/") {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(lock.Name)
	}
	// Output:
	// invoice/1
	// invoice/2
	// invoice/3
}

// The context of a hold ends when the hold does, and says why.
func ExampleHold_Context() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	hold, err := node.Acquire(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	held, stop := hold.Context(ctx)
	defer stop()
	_ = node.Close() // as if this process went
	<-held.Done()
	fmt.Println(errors.Is(context.Cause(held), quorumlock.ErrLost))
	// Output:
	// true
}

// A second replica joins while the first one runs, and leaves again.
func ExampleAdmin_AddReplica() {
	node, done := openOne()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	addr, free := freeAddress()
	defer free()
	dir, err := os.MkdirTemp("", "quorumlock-example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	fmt.Println(node.Admin().AddReplica(ctx, 2, addr))
	second, err := quorumlock.Open(quorumlock.Options{ // on another machine
		ReplicaID:       2,
		Address:         addr,
		Join:            true,
		Dir:             dir,
		ElectionTimeout: 200 * time.Millisecond,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer second.Close()
	fmt.Println(second.Ready(ctx))

	fmt.Println(node.Admin().RemoveReplica(ctx, 2))
	_, err = second.Acquire(ctx, "invoice/4711")
	for err == nil { // it does not know yet
		_, err = second.Acquire(ctx, "invoice/4712")
	}
	fmt.Println(errors.Is(err, quorumlock.ErrRemoved))
	// Output:
	// <nil>
	// <nil>
	// <nil>
	// true
}

// On a developer's machine, one replica needs no options, and leaves nothing behind.
func ExampleDev() {
	opts := quorumlock.Dev()
	node, err := quorumlock.Open(opts)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(node.Ready(context.Background()))
	fmt.Println(node.Close())
	_, err = os.Stat(opts.Dir)
	fmt.Println(errors.Is(err, os.ErrNotExist))
	// Output:
	// <nil>
	// <nil>
	// true
}
