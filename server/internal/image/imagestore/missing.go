package imagestore

import (
	"context"
	"path"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// findTimeout is how long another server may take to report which files it has.
const findTimeout = 5 * time.Second

// Referenced returns the digests of all files that the state names, sorted.
func Referenced(view *state.View) (digests []string) {
	for i := range view.Images("") {
		digests = append(digests, i.GetDigest())
	}
	for digest := range view.ContainerContents("") {
		digests = append(digests, digest)
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}

// Lost returns those of the files that neither this server nor a reachable one has. A nil Keeper
// reports none.
func (k *Keeper) Lost(ctx context.Context, digests []string) map[string]bool {
	lost := map[string]bool{}
	if k == nil {
		return lost
	}
	lacking := slices.DeleteFunc(slices.Clone(digests), k.cfg.Files.Has)
	if len(lacking) == 0 {
		return lost
	}
	k.rescan() // a file may have disappeared since the last scan
	for _, digest := range lacking {
		lost[digest] = true
	}
	for _, conn := range k.cfg.Others() {
		call, cancel := context.WithTimeout(ctx, findTimeout)
		found, _ := berthv1.NewInternalServiceClient(conn).FindImageFiles(call, &berthv1.ImageFiles{Digests: lacking}) // an unreachable server has none
		cancel()
		for _, digest := range found.GetDigests() {
			delete(lost, digest)
		}
	}
	return lost
}

// rescan triggers Run's search for missing files.
func (k *Keeper) rescan() {
	wake.Signal(k.wake)
}

// Mark sets Missing in the images whose files are lost. The caller must own the images.
func (k *Keeper) Mark(ctx context.Context, images ...*berthv1.Image) {
	var digests []string
	for _, i := range images {
		digests = append(digests, i.GetDigest())
	}
	lost := k.Lost(ctx, digests)
	for _, i := range images {
		i.Missing = i.GetMissing() || lost[i.GetDigest()]
	}
}

// LostImages returns the names of the VM and container images that have lost a file.
func (k *Keeper) LostImages(ctx context.Context, view *state.View) (names []string) {
	lost := k.Lost(ctx, Referenced(view))
	if len(lost) == 0 {
		return nil
	}
	for i := range view.Images("") {
		if lost[i.GetDigest()] {
			names = append(names, path.Join(i.GetNamespace(), i.GetName()))
		}
	}
	for i := range view.ContainerImages("", "") {
		if lost[i.GetDigest()] || slices.ContainsFunc(i.GetBlobs(), func(digest string) bool { return lost[digest] }) {
			names = append(names, i.GetNamespace()+"/"+i.GetRepository())
		}
	}
	return names
}

// MarkContainers replaces the images that have lost a manifest or a blob with copies in which Missing
// is set.
func (k *Keeper) MarkContainers(ctx context.Context, view *state.View, images []*berthv1.ContainerImage) {
	files := make([][]string, len(images))
	for n, i := range images {
		for digest := range view.ImageContents(berthv1.StoreImage{Namespace: i.GetNamespace(), Repository: i.GetRepository(), Digest: i.GetDigest()}) {
			files[n] = append(files[n], digest)
		}
	}
	lost := k.Lost(ctx, slices.Compact(slices.Sorted(slices.Values(slices.Concat(files...)))))
	for n := range images {
		if slices.ContainsFunc(files[n], func(digest string) bool { return lost[digest] }) {
			images[n] = proto.CloneOf(images[n])
			images[n].Missing = true
		}
	}
}
