package resources

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// resync is the interval at which host changes are checked and repaired.
const resync = time.Minute

// ForKind reconciles the host with the node's resources of one kind. A resource is reconciled when
// the agent starts, when it changes, and every minute. All functions must be idempotent.
type ForKind[T proto.Message] struct {
	Kind *resource.Kind[T]
	// Name is the label of the controller's metrics.
	Name string
	// Apply makes the host match the spec.
	Apply func(ctx context.Context, r *berthv1.Resource, spec T) (again time.Duration, err error)
	// Remove undoes Apply for a resource that the node no longer has. That is not an order to delete
	// persistent data.
	Remove func(ctx context.Context, key controller.Key) error
	// Existing adds the keys for which the host has been changed, so that a removal is completed after
	// a crash.
	Existing controller.Source[controller.Key]
}

// Controller returns the controller. The caller may add sources before running it.
func (k ForKind[T]) Controller(c *Cache, log *slog.Logger) *controller.Controller[controller.Key] {
	return &controller.Controller[controller.Key]{
		Name: k.Name, Log: log, Resync: resync, Sources: []controller.Source[controller.Key]{c.Source(k.Kind.Name), k.Existing},
		Reconcile: func(ctx context.Context, key controller.Key) (time.Duration, error) {
			select {
			case <-c.known:
			case <-ctx.Done():
				return 0, ctx.Err()
			}
			if r := c.Get(k.Kind.Ref(key.Namespace, key.Name)); r != nil {
				return k.Apply(ctx, r, k.Kind.Spec(r))
			}
			return 0, k.Remove(ctx, key)
		},
	}
}
