package httpfence

import (
	"context"

	"github.com/quorumlock/quorumlock/fencing"
)

type contextKey struct{}

// A grant is the context value: a fencing token and the resource that it is for.
type grant struct {
	resource string
	token    fencing.Token
}

// NewContext returns a context with the fencing token for the resource. [Transport] sends it with each request.
func NewContext(ctx context.Context, resource string, t fencing.Token) context.Context {
	return context.WithValue(ctx, contextKey{}, grant{resource, t})
}

// FromContext returns the resource and token that [NewContext] stored. In a handler wrapped by [Handler], that is the
// admitted token. A Transport forwards it to the next service if you use the request's context.
func FromContext(ctx context.Context) (resource string, t fencing.Token, ok bool) {
	g, ok := ctx.Value(contextKey{}).(grant)
	return g.resource, g.token, ok
}
