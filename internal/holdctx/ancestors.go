package holdctx

import (
	"context"
	"iter"
	"reflect"
)

// Holds yields the holds whose contexts ctx derives from, innermost first. That includes a derivation through
// context.WithoutCancel.
func Holds(ctx context.Context) iter.Seq[Hold] {
	return func(yield func(Hold) bool) {
		for c := innermostHoldContext(ctx); c != nil; c = c.outer {
			if !yield(c.lock) {
				return
			}
		}
	}
}

// EndsWith reports whether the end of h certainly cancels ctx. It is slow, so call it only for a hold from Holds.
func EndsWith(ctx context.Context, h Hold) bool {
	// Done is nil for the result of context.WithoutCancel, which shields its descendants.
	for ; ctx != nil && ctx.Done() != nil; ctx = parentOf(ctx) {
		if c, ok := ctx.(*holdContext); ok && c.lock == h {
			return true
		}
	}
	return false
}

// parentOf returns the context that ctx embeds, or nil. Package context has no function for that. But its contexts embed
// their parents, and so do nearly all others.
func parentOf(ctx context.Context) context.Context {
	v := reflect.Indirect(reflect.ValueOf(ctx))
	if v.Kind() != reflect.Struct {
		return nil
	}
	field, ok := v.Type().FieldByName("Context")
	if !ok || !field.Anonymous {
		return nil
	}
	embedded, err := v.FieldByIndexErr(field.Index)
	if err != nil || !embedded.CanInterface() {
		return nil
	}
	parent, _ := reflect.TypeAssert[context.Context](embedded)
	return parent
}
