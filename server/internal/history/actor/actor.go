// Package actor carries the caller of a request to the log entries that the request causes.
package actor

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Level is the feature level from which log entries have an actor, and may be notes.
const Level = 4

// Caller is a call that can describe its caller.
type Caller interface {
	// Actor returns nil if the caller is a part of Berth, or if the cluster is below Level.
	Actor() *berthv1.Actor
}

type key struct{}

// NewContext returns a context whose proposals are attributed to c.
func NewContext(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, key{}, c)
}

// Of returns the actor of a context, or nil.
func Of(ctx context.Context) *berthv1.Actor {
	if c, ok := ctx.Value(key{}).(Caller); ok {
		return c.Actor()
	}
	return nil
}
