package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"time"
)

// A host is a child's side: it carries out orders, one at a time.
type host struct {
	sys    system
	member *member
}

// serve carries out orders from in until it ends, and returns an exit status.
func serve(in io.Reader, out io.Writer) int {
	// A Redis server is tied to the thread that starts it.
	runtime.LockOSThread()
	const patience = 3 * time.Second
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	h := &host{}
	orders := make(chan order)
	go func() {
		defer close(orders)
		dec := json.NewDecoder(in)
		for {
			var o order
			if dec.Decode(&o) != nil {
				break
			}
			orders <- o
		}
		cancel() // the parent has gone, or wants this to end
		time.AfterFunc(patience, func() { os.Exit(1) })
	}()
	enc := json.NewEncoder(out)
	for o := range orders {
		var r reply
		if err := h.do(ctx, o, &r); err != nil {
			r.Error = err.Error()
		}
		if enc.Encode(r) != nil {
			break
		}
	}
	if h.sys != nil {
		h.sys.stop()
	}
	return 0
}

func (h *host) do(ctx context.Context, o order, r *reply) error {
	if o.Profile != "" {
		stop, err := writeProfile(o.Profile)
		if err != nil {
			return err
		}
		defer stop()
	}
	r.Values = make(map[string]float64)
	if o.Do == "start" {
		sys, err := startSystem(ctx, o)
		if err == nil {
			h.sys, r.Text = sys, sys.about()
		}
		return err
	}
	if f := timedOrders[o.Do]; f != nil && h.sys != nil {
		return f(ctx, h.sys, o, r)
	}
	if o.Do == "burden" && h.sys != nil { // a server that is no replica
		o.meter(ctx, h.sys, r.Values)
		return ctx.Err()
	}
	if f := systemOrders[o.Do]; f != nil {
		if h.sys == nil {
			return fmt.Errorf("no system was started")
		}
		return f(ctx, h.sys, o, r.Values)
	}
	if f := memberOrders[o.Do]; f != nil {
		if h.member == nil {
			h.member = &member{}
		}
		return f(h.member, ctx, o, r.Values)
	}
	return errors.New("unknown order")
}

// timedOrders are the orders to a whole system whose reply has more than values, such as the time of each call, by name.
var timedOrders = map[string]func(ctx context.Context, s system, o order, r *reply) error{
	"offer":     offerTurn,
	"connect":   connectTurn,
	"first use": firstUseTurn,
	"take":      takeTurn,
	waitOrder:   waitTurn,

	"pod report": podReportTurn,
	"pod stop":   podStopTurn,
}

// systemOrders are the orders to a whole system, by name.
var systemOrders = map[string]func(ctx context.Context, s system, o order, values map[string]float64) error{
	"pairs":     pairsTurn,
	"latency":   latencyTurn,
	"contended": contendedTurn,
	"linger":    lingerTurn,
	"fill":      fillTurn,
	"list":      listTurn,
	"rest":      restTurn,
	"join":      joinTurn,
	"role":      roleTurn,
	"own pairs": ownPairsTurn,

	"pod ready":   podReadyTurn,
	"pod leading": podLeadingTurn,
	"pod idle":    podIdleTurn,

	"keep":          keepTurn,
	"keep fast":     keepFastTurn,
	"sessions":      sessionsTurn,
	"weigh clients": weighTurn,
	"count taken":   countTakenTurn,
}

func writeProfile(path string) (stop func(), err error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, err
	}
	return func() {
		pprof.StopCPUProfile()
		_ = f.Close() // a profile that is cut short shows itself
	}, nil
}
