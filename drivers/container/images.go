package container

import (
	"context"
	"fmt"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/container/internal/image"
	"github.com/berthd/berth/drivers/internal/submitter"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ensureImage returns a task's image.
func (d *Driver) ensureImage(ctx context.Context, t *drivers.Task, c *berthv1.ContainerConfig, policy string, progress func(string)) (*image.Image, error) {
	if file, ok := imageFile(t, c.GetImage()); ok {
		return d.images.EnsureFile(ctx, file, progress)
	}
	eager := t.ID == "" || t.UserNamespace != nil // lazy layers are on FUSE, which cannot be ID-mapped
	ctx = image.WithRequester(ctx, image.Requester{Namespace: tenancy.Scope(t.Namespace, t.NamespaceID), Image: c.GetImage(), Peers: t.Peers, Eager: eager, ByTenant: t.ByTenant})
	return d.images.EnsurePinned(ctx, c.GetImage(), pin(t, c), policy, login(t, c.GetAuthVariable()), progress)
}

// imageFile returns the SquashFS or SIF file that a reference names, if the task runs as its submitter.
func imageFile(t *drivers.Task, ref string) (file image.File, _ bool) {
	path, isPath := strings.CutPrefix(ref, "oci-archive:")
	shared, confined := submitter.SharedDirectories(t)
	if !isPath || !confined || !slurm.IsImageFile(path) {
		return file, false
	}
	file.Path, file.User.Groups = path, t.GIDs
	for _, m := range shared {
		if m.Source == m.Destination { // the others are parts of these
			file.Dirs = append(file.Dirs, m.Source)
		}
	}
	_, err := fmt.Sscanf(t.User, "%d:%d", &file.User.UID, &file.User.GID)
	return file, err == nil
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
