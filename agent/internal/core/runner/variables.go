package runner

import (
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	variableTimeout = 30 * time.Second
	// absentGrace is how long to wait for a variable that is cached as not found. The cache entry
	// may predate the node's first allocation in the namespace, which it needs to read the
	// variables.
	absentGrace = 2 * time.Second
)

// variables implements drivers.VariableReader for one namespace.
type variables struct {
	catalog   *discovery.Catalog
	namespace string
}

func (v variables) ReadVariable(ctx context.Context, name string) (map[string]string, error) {
	topic, sub := berthv1.VariableTopic(v.namespace, name), v.catalog.Subscribe()
	defer sub.Close()
	sub.Want([]*berthv1.Topic{topic})
	for {
		wait, err := variableTimeout, problem.New(problem.Unavailable, "", "cannot read variable %q: no server has answered", name)
		if data := sub.Get(topic); data.GetVariable() != nil {
			return data.GetVariable().GetItems(), nil
		} else if data != nil {
			wait, err = absentGrace, problem.New(problem.NotFound, "", "variable %q does not exist in namespace %q", name, v.namespace)
		}
		select {
		case <-sub.C:
		case <-time.After(wait):
			return nil, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
