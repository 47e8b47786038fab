package rbd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
)

// features are supported by librbd, and by the kernel client since Linux 5.3.
const features = "--image-feature=layering,exclusive-lock,object-map,fast-diff,deep-flatten"

// usageMaxAge limits how often the slow ceph program runs.
const usageMaxAge = 2 * time.Minute

// usages holds a measurement for each Ceph pool.
var usages sync.Map

type measurement struct {
	storage.Usage
	at time.Time
}

// Probe implements storage.Backend. The capacity is unknown in a cluster without a manager.
func (b *Backend) Probe(ctx context.Context) (storage.Usage, error) {
	if _, err := b.names(ctx); err != nil {
		return storage.Usage{}, err
	}
	if last, ok := usages.Load(b.cacheKey); ok && time.Since(last.(measurement).at) < usageMaxAge {
		return last.(measurement).Usage, nil
	}
	var df struct {
		Pools []struct {
			Name  string
			Stats struct {
				Stored     int64
				MaxAvail   int64 `json:"max_avail"`
				QuotaBytes int64 `json:"quota_bytes"`
			}
		}
	}
	if err := b.query(ctx, &df, "ceph", "df", "detail"); err != nil {
		b.pool.Log.Debug("cannot read the capacity of a Ceph pool", "pool", b.pool.Name, "error", err)
	}
	var usage storage.Usage
	var shared int64 // the pool's shared volumes
	for _, p := range df.Pools {
		if p.Name == storagekind.CephFilesPool {
			shared = p.Stats.Stored
		}
	}
	for _, p := range df.Pools {
		if p.Name == b.cephPool {
			usage = storage.Usage{Bytes: p.Stats.Stored + shared + p.Stats.MaxAvail, Used: p.Stats.Stored + shared}
			if quota := p.Stats.QuotaBytes; quota > 0 && (usage.Bytes == 0 || quota < usage.Bytes) {
				usage.Bytes = quota
			}
		}
	}
	usages.Store(b.cacheKey, measurement{usage, time.Now()})
	return usage, nil
}

// names returns the names of this pool's images, without the prefix.
func (b *Backend) names(ctx context.Context) (names []string, err error) {
	var all []string
	if err := b.query(ctx, &all, "rbd", "ls", b.cephPool); problem.Is(err, problem.NotFound) {
		return nil, problem.New(problem.Unavailable, "", "cannot open the Ceph pool %q: %s", b.cephPool, err).WithRemedy("create it with ceph osd pool create and rbd pool init")
	} else if err != nil {
		return nil, err
	}
	for _, name := range all {
		if name, ok := strings.CutPrefix(name, b.prefix()); ok {
			names = append(names, name)
		}
	}
	return names, nil
}

// List implements storage.Lister.
func (b *Backend) List(ctx context.Context) (ids []string, err error) {
	names, err := b.names(ctx)
	for _, name := range names {
		if id, _, _ := strings.Cut(name, "+"); !strings.Contains(name, ".") {
			ids = append(ids, id)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(ids))), err
}

// discardStages deletes the incomplete attempts to create a volume. An attempt that is still open
// remains until the volume is destroyed.
func (b *Backend) discardStages(ctx context.Context, id string) error {
	names, err := b.names(ctx)
	for _, name := range names {
		if stage, ok := strings.CutPrefix(name, id+"."); ok {
			if err := b.Destroy(ctx, storage.Image{ID: id, Stage: stage}); err != nil {
				b.pool.Log.Warn("cannot delete an incomplete volume", "error", err)
			}
		}
	}
	return err
}

func sizeFlag(img storage.Image) string { return "--size=" + strconv.FormatInt(img.Bytes, 10) + "B" }

// Create implements storage.Backend.
func (b *Backend) Create(ctx context.Context, img storage.Image) (map[string]string, error) {
	if err := b.discardStages(ctx, baseName(img)); err != nil {
		return nil, err
	}
	args := []string{"create", "--no-progress", features, sizeFlag(img), b.spec(img, "")}
	if img.Thick {
		usage, err := b.Probe(ctx)
		if err != nil {
			return nil, err
		}
		if free := usage.Bytes - usage.Used; usage.Bytes > 0 && free < img.Bytes {
			return nil, storage.Full(fmt.Sprintf("%d MiB are needed, and %d MiB are free", img.Bytes>>20, free>>20))
		}
		args = append(args, "--thick-provision")
	}
	return nil, b.write(ctx, args...)
}

// Commit implements storage.Stager.
func (b *Backend) Commit(ctx context.Context, img storage.Image) error {
	if err := b.Relabel(ctx, img); err != nil {
		return err
	}
	// rbd rm needs this object, and could not create it in a full pool. It usually exists.
	_, _ = b.run(ctx, "rados", "-p", b.cephPool, "create", "rbd_trash")
	return b.rbd(ctx, "rename", b.spec(img, ""), b.spec(storage.Image{ID: img.ID, Handle: img.Handle}, ""))
}

// Relabel implements storage.Labeler.
func (b *Backend) Relabel(ctx context.Context, img storage.Image) error {
	return b.rbd(ctx, "image-meta", "set", b.spec(img, ""), "berth.volume", img.Label)
}

type imageInfo struct {
	Size      int64
	Parent    *struct{ Pool, Image string }
	Mirroring *struct{ Primary bool }
}

// Grow implements storage.Backend. The added space is thin.
func (b *Backend) Grow(ctx context.Context, img storage.Image) error {
	var info imageInfo
	if err := b.query(ctx, &info, "rbd", "info", b.spec(img, "")); err != nil || info.Size >= img.Bytes {
		return err
	}
	return b.write(ctx, "resize", "--no-progress", sizeFlag(img), b.spec(img, ""))
}

// Destroy implements storage.Backend. It first copies the data that clones still share.
func (b *Backend) Destroy(ctx context.Context, img storage.Image) error {
	if img.Stage == "" {
		if err := b.discardStages(ctx, baseName(img)); err != nil {
			return err
		}
		// Purging the snapshots would succeed although the image is in use.
		if clients, err := b.Clients(ctx, img); ignore(problem.NotFound, err) != nil {
			return err
		} else if len(clients) > 0 {
			return problem.New(problem.Unavailable, "", "the Ceph client %s still has the volume open", clients[0])
		}
	}
	var children []struct{ Pool, Image string }
	if err := b.query(ctx, &children, "rbd", "children", b.spec(img, "")); ignore(problem.NotFound, err) != nil {
		return err
	}
	for _, c := range children {
		if c.Pool != b.cephPool || !strings.HasPrefix(c.Image, b.prefix()) {
			return problem.New(problem.Conflict, "", "the image %s/%s is a clone of the volume", c.Pool, c.Image).WithRemedy("flatten or remove it with rbd")
		}
		if err := b.rbd(ctx, "flatten", "--no-progress", c.Pool+"/"+c.Image); err != nil {
			return err
		}
	}
	if err := b.remove(ctx, img); err != nil {
		return err
	}
	if img.Stage == "" {
		_, _ = b.run(ctx, "rados", "-p", b.cephPool, "rm", "--force-full", b.name(img)+".marks") // it may not exist
	}
	return nil
}

// remove deletes an image with its snapshots, if it exists.
func (b *Backend) remove(ctx context.Context, img storage.Image) error {
	if err := ignore(problem.NotFound, b.rbd(ctx, "snap", "purge", "--no-progress", b.spec(img, ""))); err != nil {
		return err
	}
	if err := b.rbd(ctx, "rm", "--no-progress", b.spec(img, "")); !problem.Is(err, problem.NotFound) {
		return err
	}
	// rbd rm also reports a missing image if the pool is too full to record the deletion.
	if err := b.rbd(ctx, "info", b.spec(img, "")); err != nil {
		return ignore(problem.NotFound, err)
	}
	return problem.New(problem.Exhausted, "", "Ceph is too full to delete the volume").WithRemedy("add disks, or raise the limit for a moment with ceph osd set-full-ratio")
}
