//go:build !lean

package main

import (
	"bufio"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// A connectionSystem is a process full of clients of one Redis, each with one connection and one command at a time.
// They speak the protocol themselves: go-redis adds a system call to each command, which would flatter the ratio.
type connectionSystem []locker

var compareAndDeleteSHA = fmt.Sprintf("%x", sha1.Sum([]byte(compareAndDelete)))

func startConnections(ctx context.Context, o order) (system, error) {
	limitClientProcs()
	var s connectionSystem
	for range o.Callers {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", o.Members[1])
		if err != nil {
			return nil, err
		}
		c := &redisConnection{conn: conn, in: bufio.NewReader(conn), id: strconv.FormatUint(rand.Uint64(), 36)}
		if err := c.call(":0\r\n", "EVAL", compareAndDelete, "1", "nothing", c.id); err != nil { // caches the script
			return nil, err
		}
		s = append(s, c)
	}
	return s, nil
}

func (s connectionSystem) about() string {
	return "one Redis, no persistence; a connection for each client, one command at a time on each"
}

func (s connectionSystem) stop() {}

func (s connectionSystem) lockers(context.Context, int, string, bool) ([]locker, error) {
	return s, nil
}

type redisConnection struct {
	mu   sync.Mutex // calls queue for the connection
	conn net.Conn
	in   *bufio.Reader
	out  []byte
	id   string // the value of all its locks: no name is used twice
}

func (c *redisConnection) lock(_ context.Context, name string) (func(context.Context) error, error) {
	unlock := func(context.Context) error { return c.call(":1\r\n", "EVALSHA", compareAndDeleteSHA, "1", name, c.id) }
	return unlock, c.call("+OK\r\n", "SET", name, c.id, "NX", "PX", strconv.FormatInt(redisTTL.Milliseconds(), 10))
}

// call sends a command whose reply is one line, and fails unless that is the wanted one.
func (c *redisConnection) call(want string, args ...string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	header := func(out []byte, kind byte, n int) []byte {
		return append(strconv.AppendInt(append(out, kind), int64(n), 10), "\r\n"...)
	}
	c.out = header(c.out[:0], '*', len(args))
	for _, arg := range args {
		c.out = append(append(header(c.out, '$', len(arg)), arg...), "\r\n"...)
	}
	if _, err := c.conn.Write(c.out); err != nil {
		return err
	}
	line, err := c.in.ReadSlice('\n')
	if err == nil && string(line) != want {
		return errors.New(args[0] + ": Redis replied " + strconv.Quote(string(line)))
	}
	return err
}
