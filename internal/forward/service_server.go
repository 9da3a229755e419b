package forward

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// serveServiceStream serves the calls on a stream until it closes, which cancels them, or the hosted replica stops.
func (e *Endpoint) serveServiceStream(clusterID string, s *peer.Stream) {
	r := e.Host.Replica()
	if r == nil || r.ClusterID != clusterID {
		return
	}
	if sendResult(s, nil) != nil {
		return
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancelAll := context.WithCancel(r.Lifetime)
	defer cancelAll()
	context.AfterFunc(ctx, s.Close)
	var cancels sync.Map // by ID
	for {
		f, err := exchange.Receive[serviceFrame](s, exchange.MaxMessageBytes)
		if err != nil {
			return
		}
		if f.Body == nil {
			if cancel, ok := cancels.Load(f.ID); ok {
				cancel.(context.CancelFunc)()
			}
			continue
		}
		callCtx, cancel := context.WithCancel(ctx)
		cancels.Store(f.ID, cancel)
		calls.Go(func() {
			defer cancels.Delete(f.ID)
			defer cancel()
			sendOrClose(s, e.serveServiceCall(callCtx, r, f))
		})
	}
}

func (e *Endpoint) serveServiceCall(ctx context.Context, r *HostedReplica, request serviceFrame) serviceFrame {
	if !e.mayBeginCall(r) {
		return serviceFrame{ID: request.ID, Error: "it is leaving, was paused or is isolated", Refused: true}
	}
	var out bytes.Buffer
	err := r.Call(ctx, request.Body, &out)
	if err != nil {
		return serviceFrame{ID: request.ID, Error: strings.TrimPrefix(err.Error(), ErrNotServing.Error()+": "), Refused: errors.Is(err, ErrNotServing)}
	}
	return serviceFrame{ID: request.ID, Body: out.Bytes()}
}
