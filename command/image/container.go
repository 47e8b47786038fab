package image

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// isContainerName reports whether a name has a tag or a slash, which a VM image's name cannot have.
func isContainerName(name string) bool {
	name, _, _ = strings.Cut(name, "@")
	return strings.ContainsAny(name, ":/")
}

// containerName splits "images.berth/NAMESPACE/NAME", or a name in the current namespace.
func containerName(c *client.Client, text string) (namespace, name string) {
	if path, ok := strings.CutPrefix(text, berthv1.StoreRegistry+"/"); ok {
		namespace, name, _ = strings.Cut(path, "/")
		return namespace, name
	}
	return c.Namespace(), text
}

func storeName(i *berthv1.ContainerImage, tag string) string {
	return berthv1.StoreImage{Namespace: i.GetNamespace(), Repository: i.GetRepository(), Tag: tag, Digest: i.GetDigest()}.String()
}

func describeContainerImage(i *berthv1.ContainerImage) string {
	return strings.Join(append([]string{cmp.Or(ui.OneLine(i.GetArtifactType()), "container image"), bytesize.Format(i.GetSize())}, i.GetPlatforms()...), ", ")
}

// listContainerImages returns the namespace's images, by repository and newest first, and their total size.
func listContainerImages(ctx context.Context, c *client.Client, prefix string, all bool) (list []*berthv1.ContainerImage, used uint64, err error) {
	prefix = strings.TrimPrefix(prefix, berthv1.StoreImage{Namespace: c.Namespace()}.String()) // as the table prints a name
	list, err = cli.Collect(func(token string) ([]*berthv1.ContainerImage, string, error) {
		r, err := c.Registry.ListContainerImages(ctx, &berthv1.ListContainerImagesRequest{PageToken: token, Prefix: prefix, All: all})
		used = r.GetUsedBytes()
		return r.GetImages(), r.GetNextPageToken(), err
	})
	slices.SortStableFunc(list, func(a, b *berthv1.ContainerImage) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetRepository(), b.GetRepository()),
			b.GetPushTime().AsTime().Compare(a.GetPushTime().AsTime()))
	})
	return list, used, err
}

func showContainerImages(ctx context.Context, a *cli.App, c *client.Client, prefix string, all bool) error {
	list, used, err := listContainerImages(ctx, c, prefix, all)
	if err != nil {
		return err
	}
	if a.Structured() {
		return cli.ShowList(a, list, nil)
	}
	return printContainerImages(ctx, a, c, list, used)
}

// printImages prints the table of VM images and then that of container images. It omits an
// empty table if the other has rows.
func printImages(ctx context.Context, a *cli.App, c *client.Client, vms []*berthv1.Image, prefix string) error {
	list, used, err := listContainerImages(ctx, c, prefix, false)
	if err != nil && !problem.Is(err, problem.Denied) {
		return err
	}
	if len(vms) > 0 || len(list) == 0 {
		imageTable.Print(a, vms)
		if len(list) == 0 {
			return nil
		}
		a.Printf("\n")
	}
	return printContainerImages(ctx, a, c, list, used)
}

func printContainerImages(ctx context.Context, a *cli.App, c *client.Client, list []*berthv1.ContainerImage, used uint64) error {
	jobs, err := jobsByImage(ctx, c)
	if err != nil {
		return err
	}
	cli.Table[*berthv1.ContainerImage]{
		Columns: []ui.Column{{Title: "CONTAINER IMAGE", Shrink: 16}, {Title: "TAGS", Shrink: 12}, {Title: "DIGEST"}, {Title: "SIZE", Drop: 2},
			{Title: "PLATFORMS", Drop: 3}, {Title: "PUSHED", Drop: 1}, {Title: "JOBS", Shrink: 12}, {Title: "FILES", Drop: 1}},
		Row: func(i *berthv1.ContainerImage) []any {
			name, _, _ := strings.Cut(storeName(i, ""), "@")
			return []any{name, cmp.Or(strings.Join(i.GetTags(), ","), "-"), shortDigest(i.GetDigest()), bytesize.Format(i.GetSize()), strings.Join(i.GetPlatforms(), ","),
				ui.Ago(i.GetPushTime()), strings.Join(slices.Sorted(maps.Keys(jobs[storeName(i, "")])), ","), missingCell(i.GetMissing())}
		},
	}.Print(a, list)
	if used == 0 {
		return nil
	}
	a.Printf("Container images use %s in namespace %s.\n", bytesize.Format(used), c.Namespace())
	return nil
}

// jobsByImage returns the names of the active jobs that use each image of the store, by storeName.
func jobsByImage(ctx context.Context, c *client.Client) (map[string]map[string]bool, error) {
	uses, err := client.All(ctx, c.ImageUses.ListImageUses, &berthv1.ListImageUsesRequest{}, (*berthv1.ListImageUsesResponse).GetUses)
	jobs := map[string]map[string]bool{}
	for _, u := range uses {
		if ref, ok := berthv1.ParseStoreImage(u.GetImage()); ok {
			if ref.Tag = ""; jobs[ref.String()] == nil {
				jobs[ref.String()] = map[string]bool{}
			}
			jobs[ref.String()][u.GetJob()] = true
		}
	}
	return jobs, err
}

func inspectContainerImage(ctx context.Context, a *cli.App, c *client.Client, text string) error {
	namespace, name := containerName(c, text)
	i, err := c.Registry.GetContainerImage(ctx, &berthv1.GetContainerImageRequest{Namespace: namespace, Name: name})
	if err != nil {
		return err
	}
	return a.Show(i, func() {
		a.Printf("%s\n%s\npushed %s\n", a.Paint(ui.Bold, storeName(i, "")), describeContainerImage(i), ui.Ago(i.GetPushTime()))
		printIfMissing(a, i.GetMissing())
		if len(i.GetTags()) > 0 {
			a.Printf("tags %s\n", strings.Join(i.GetTags(), ", "))
		}
		if i.GetUntagTime() != nil {
			a.Printf("lost its last tag %s\n", ui.Ago(i.GetUntagTime()))
		}
		for _, version := range i.GetNeededBy() {
			a.Printf("needed by job %s\n", version)
		}
	})
}

func deleteContainerImage(ctx context.Context, a *cli.App, c *client.Client, text string, force bool) error {
	if force {
		return problem.New(problem.Invalid, "-force", "a container image that a job version needs cannot be deleted").WithRemedy("omit -force")
	}
	namespace, name := containerName(c, text)
	if ref := berthv1.StoreImageIn(namespace, name); ref.Repository == text {
		return problem.New(problem.Invalid, "name", "%q has neither a tag nor a digest", text).WithRemedy("to delete all its images, name the repository %s", ref)
	}
	r, err := c.Registry.DeleteContainerImage(ctx, &berthv1.DeleteContainerImageRequest{Namespace: namespace, Name: name})
	if err != nil {
		return err
	}
	repository := berthv1.StoreImageIn(namespace, name).Repository
	for _, tag := range r.GetTags() {
		a.Printf("Deleted tag %s:%s.\n", repository, tag)
	}
	for _, digest := range r.GetDigests() {
		a.Printf("Deleted image %s@%s.\n", repository, shortDigest(digest))
	}
	if r.GetFreedBytes() > 0 {
		a.Printf("Freed %s.\n", bytesize.Format(r.GetFreedBytes()))
	}
	return nil
}

// suggestContainer adds the names of container images to the error for a missing VM image.
func suggestContainer(ctx context.Context, c *client.Client, name string, err error) error {
	if !problem.Is(err, problem.NotFound) {
		return err
	}
	ref := berthv1.StoreImageIn(c.Namespace(), name)
	r, _ := c.Registry.ListContainerImages(ctx, &berthv1.ListContainerImagesRequest{Repository: ref.Repository, PageSize: 1}) // only a hint
	if len(r.GetImages()) == 0 {
		return err
	}
	return problem.New(problem.NotFound, "image", "VM image %q not found", name).WithRemedy("for the container image, use %s:TAG or %s", ref.Repository, ref)
}
