package testenv

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

// A Hook is what the functions of the program do in these tests once it is set.
type Hook struct {
	mu     sync.Mutex
	do     func()
	Called chan struct{} // has a token once it did
}

// NewHook returns one that does nothing.
func NewHook() *Hook { return &Hook{Called: make(chan struct{}, 1)} }

// Set has the functions do something from now on.
func (h *Hook) Set(do func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.do = do
}

// Call is what the functions call.
func (h *Hook) Call() {
	h.mu.Lock()
	do := h.do
	h.mu.Unlock()
	if do == nil {
		return
	}
	select {
	case h.Called <- struct{}{}:
	default:
	}
	do()
}

// A HookHandler is a slog.Handler that calls its hooks where the program's handler is called.
type HookHandler struct{ OnEnabled, OnHandle *Hook }

func (l HookHandler) Enabled(context.Context, slog.Level) bool  { l.OnEnabled.Call(); return true }
func (l HookHandler) Handle(context.Context, slog.Record) error { l.OnHandle.Call(); return nil }
func (l HookHandler) WithAttrs([]slog.Attr) slog.Handler        { return l }
func (l HookHandler) WithGroup(string) slog.Handler             { return l }

// A HookContext is a context of the program's own type.
type HookContext struct {
	context.Context
	*Hook
	Armed *atomic.Bool
}

func (c HookContext) Value(key any) any {
	if c.Armed.Load() {
		c.Call()
	}
	return c.Context.Value(key)
}
