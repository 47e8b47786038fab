package dns

import (
	"context"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ownCatalog answers for a client's own services with the client itself while they have no ready
// instance. A check such as "pg_isready -h db" could otherwise never pass. An own instance with Mesh set
// is the client's sidecar, which is always the answer.
type ownCatalog struct {
	Catalog
	own []*berthv1.ServiceInstance
}

// Lookup implements Catalog.
func (c ownCatalog) Lookup(ctx context.Context, topic *berthv1.Topic) (*berthv1.Known, error) {
	name := topic.GetService()
	for _, i := range c.own {
		if i.GetMesh() && i.GetService() == name.GetService() && i.GetNamespace() == name.GetNamespace() {
			return &berthv1.Known{Topic: topic, Instances: []*berthv1.ServiceInstance{i}}, nil
		}
	}
	data, err := c.Catalog.Lookup(ctx, topic)
	if name == nil || slices.ContainsFunc(data.GetInstances(), (*berthv1.ServiceInstance).GetReady) {
		return data, err
	}
	own := slices.DeleteFunc(slices.Clone(c.own), func(i *berthv1.ServiceInstance) bool {
		return i.GetService() != name.GetService() || i.GetNamespace() != name.GetNamespace()
	})
	if len(own) == 0 {
		return data, err
	}
	return &berthv1.Known{Topic: topic, Instances: append(own, data.GetInstances()...)}, nil
}
