package northbound

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

var errDisabled = errors.New("tenant networks are not enabled; run berth network enable")

// version identifies the desired state of a resource. It is zero for one that does not exist.
type version struct {
	revision uint64
	deleting bool
}

func versionOf(r *berthv1.Resource) version {
	return version{r.GetSpecRevision(), r.GetDeleteTime() != nil}
}

// outcome is the result of projecting a resource.
type outcome struct {
	version version
	reason  string
	details proto.Message // nil if the projection panicked
	nodes   []string
	// err is why the rows were not written. With offline, the database was not reachable.
	err     error
	offline bool
}

// publish passes the outcomes of a batch to the controllers of the kinds.
func (p *projector) publish(b *batch, owners []owner) {
	outcomes := map[owner]*outcome{}
	for _, o := range owners {
		if p.kinds[o.kind] != nil {
			outcomes[o] = b.outcome(o)
		}
	}
	if len(outcomes) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for o, out := range outcomes {
		if p.outcomes[o] = out; out == nil {
			delete(p.outcomes, o)
		}
		p.kinds[o.kind].Add(controller.Key{Namespace: o.namespace, Name: o.name})
	}
	close(p.published)
	p.published = make(chan struct{})
}

// outcome returns nil for a resource that does not exist.
func (b *batch) outcome(o owner) *outcome {
	r := b.world.space(o.namespace).resources[o]
	if o.kind == kindExternal {
		r = b.world.view.Resource(networkkind.ExternalNetwork.Ref("", o.name))
		if e := b.world.external(o.name); e != nil {
			r = e.resource
		}
	}
	if o.kind == kindBGP {
		r = b.world.view.Resource(networkkind.BGP.Ref("", o.name))
	}
	if r == nil {
		return nil
	}
	p, err := b.project(o)
	out := &outcome{version: versionOf(r), err: cmp.Or(err, b.errors[o])}
	if p != nil {
		out.reason, out.details, out.nodes = strings.Join(p.reasons, "; "), p.details, p.nodes
	}
	if b.world.ovn == nil {
		out.err = errDisabled
	} else if b.db == nil {
		out.err, out.offline = fmt.Errorf("waiting for OVN's northbound database: %w", b.offline), true
	}
	return out
}

// await returns the outcome for a resource's version. It returns nil if the resource
// has changed or ctx is cancelled.
func (p *projector) await(ctx context.Context, r *berthv1.Resource) *outcome {
	for versionOf(p.Store.View().Resource(r.Ref())) == versionOf(r) {
		p.mu.Lock()
		out, published := p.outcomes[ownerOf(r)], p.published
		p.mu.Unlock()
		if out != nil && out.version == versionOf(r) {
			return out
		}
		select {
		case <-ctx.Done():
			return nil
		case <-published:
		}
	}
	return nil
}

// errSuperseded is never stored: a status is written only for the current version of a spec.
var errSuperseded = errors.New("the resource has changed")

// reporter returns the controller that writes the statuses of a kind.
func reporter[T proto.Message](p *projector, kind *resource.Kind[T]) *controller.Controller[controller.Key] {
	return controllers.ForKind[T]{
		Kind: kind, Name: kind.Name,
		Apply: func(ctx context.Context, r *berthv1.Resource, _ T, status *berthv1.ResourceStatus) (time.Duration, error) {
			out := p.await(ctx, r)
			if out == nil { // it is queued again
				status.Ready = r.Ready()
				return 0, nil
			}
			if out.details != nil {
				status.Details, status.NodeIds = resource.Encode(out.details), out.nodes
			}
			// Traffic continues while the database is unreachable, so a ready resource stays ready.
			unchanged := r.Ready() && proto.Equal(status.GetDetails(), r.GetStatus().GetDetails())
			if status.Reason = out.reason; out.err != nil && !(out.offline && unchanged) {
				status.Reason = out.err.Error()
			}
			status.Ready, status.Reason = status.GetReason() == "", string([]rune(fmt.Sprintf("%.1000s", status.GetReason())))
			return 0, nil
		},
		Cleanup: func(ctx context.Context, r *berthv1.Resource, _ T) error {
			out := p.await(ctx, r)
			if out == nil {
				return errSuperseded
			}
			if errors.Is(out.err, errDisabled) {
				return nil
			}
			return out.err
		},
	}.Controller(p.Leader)
}
