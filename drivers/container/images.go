package container

import (
	"context"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/container/internal/image"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ensureImage returns a task's image.
func (d *Driver) ensureImage(ctx context.Context, t *drivers.Task, c *berthv1.ContainerConfig, policy string, progress func(string)) (*image.Image, error) {
	eager := t.ID == "" || t.UserNamespace != nil // lazy layers are on FUSE, which cannot be ID-mapped
	ctx = image.WithRequester(ctx, image.Requester{Namespace: tenancy.Scope(t.Namespace, t.NamespaceID), Image: c.GetImage(), Peers: t.Peers, Eager: eager, ByTenant: t.ByTenant})
	return d.images.EnsurePinned(ctx, c.GetImage(), pin(t, c), policy, login(t, c.GetAuthVariable()), progress)
}

// PullImages implements drivers.ImagePuller. It downloads all layers, even if tasks load them lazily.
func (d *Driver) PullImages(ctx context.Context, t *drivers.Task, progress func(string)) error {
	c := &berthv1.ContainerConfig{}
	if err := config.Decode(t.Config, c); err != nil {
		return err
	}
	if err := image.CheckNamespace(c.GetImage(), t.Namespace); err != nil {
		return err
	}
	_, err := d.ensureImage(ctx, t, c, c.GetPullPolicy(), progress)
	return err
}

// OpenBlob implements drivers.BlobStore.
func (d *Driver) OpenBlob(ctx context.Context, digest string) (drivers.BlobReader, error) {
	return d.images.OpenBlob(ctx, digest)
}
