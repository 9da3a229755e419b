//go:build !lean

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"

	goredis "github.com/redis/go-redis/v9"
)

// A connectionSystem is a process full of clients of one Redis, each with one connection and one command at a time.
type connectionSystem []locker

func startConnections(ctx context.Context, o order) (system, error) {
	limitClientProcs()
	var s connectionSystem
	for range o.Callers {
		c := goredis.NewClient(&goredis.Options{Addr: o.Members[1], PoolSize: 1, PoolTimeout: drainLimit})
		if err := goredisUnlock.Load(ctx, c).Err(); err != nil {
			return nil, err
		}
		s = append(s, &goredisLocker{c: c, id: strconv.FormatUint(rand.Uint64(), 36)})
	}
	return s, nil
}

func (s connectionSystem) about() string {
	return fmt.Sprintf("one Redis; go-redis, a connection for each client, %d in each process", len(s))
}

func (s connectionSystem) stop() {}

func (s connectionSystem) lockers(context.Context, int, string, bool) ([]locker, error) {
	return s, nil
}
