package daemon

import (
	"context"
	"io"
)

// clusterImages lets a driver read the cluster's images. It looks up the agent on each call,
// because drivers are created before the agent and must not import its package.
type clusterImages struct{ d *daemon }

// Resolve implements image.Cluster.
func (c clusterImages) Resolve(ctx context.Context, name string) (string, error) {
	return c.ResolveIn(ctx, "", name)
}

// ResolveIn implements image.NamespacedCluster.
func (c clusterImages) ResolveIn(ctx context.Context, namespace, name string) (string, error) {
	images, err := c.d.images()
	if err != nil {
		return "", err
	}
	return images.ResolveIn(ctx, namespace, name)
}

// Fetch implements image.Cluster.
func (c clusterImages) Fetch(ctx context.Context, digest string, offset int64, to io.Writer) error {
	images, err := c.d.images()
	if err != nil {
		return err
	}
	return images.Fetch(ctx, digest, offset, to)
}
