package image

import (
	"cmp"
	"context"
	"slices"
	"syscall"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
)

const (
	// usedLabel holds the time of an image's last use. Images without it were imported by an
	// operator and are never deleted.
	usedLabel = "berth/last-used"
	// touchInterval limits how often usedLabel is written.
	touchInterval = 2 * time.Minute
	// minAge protects an image between its pull and its container's start, even on a full disk.
	minAge = 5 * time.Minute
)

func usedLabels(now time.Time) map[string]string {
	return map[string]string{usedLabel: now.UTC().Format(time.RFC3339)}
}

func lastUsed(record images.Image) time.Time {
	at, _ := time.Parse(time.RFC3339, record.Labels[usedLabel])
	return at
}

// touch updates an image's last-used time. If that fails, the image is at worst deleted early and
// pulled again.
func touch(ctx context.Context, client *containerd.Client, record images.Image, now time.Time) {
	if at := lastUsed(record); !at.IsZero() && now.Sub(at) > touchInterval {
		record.Labels = usedLabels(now)
		_, _ = client.ImageService().Update(ctx, record, "labels."+usedLabel)
	}
}

// Collect deletes images that have been unused for MaxAge, and then the least recently used ones
// while the disk is fuller than MaxDiskPercent. It returns their names.
func (s *Store) Collect(ctx context.Context, now time.Time) ([]string, error) {
	return s.collect(ctx, now, false)
}

func (s *Store) collect(ctx context.Context, now time.Time, diskFull bool) (deleted []string, _ error) {
	client, err := s.daemon.Client(ctx)
	if err != nil {
		return nil, err
	}
	if !s.unpackMu.TryLock() {
		return nil, nil
	}
	defer s.unpackMu.Unlock()
	s.imageCache.Clear()
	candidates, err := listUnused(ctx, client, now)
	if err != nil {
		return nil, err
	}
	for _, record := range candidates {
		age := now.Sub(lastUsed(record))
		if age < minAge || age < s.cfg.MaxAge && !diskFull && diskPercent(ctx, client) <= s.cfg.MaxDiskPercent {
			break
		}
		if err := client.ImageService().Delete(ctx, record.Name, images.SynchronousDelete()); err != nil && !errdefs.IsNotFound(err) {
			return deleted, err
		}
		s.sweep(ctx, client)
		deleted = append(deleted, record.Name)
	}
	return deleted, nil
}

// sweep triggers containerd's snapshot garbage collection by creating and discarding an empty
// snapshot. On a full disk the snapshotter cannot record a deletion until the blobs are gone, and
// containerd does not retry.
func (s *Store) sweep(ctx context.Context, client *containerd.Client) {
	if lease, err := client.LeasesService().Create(ctx, leases.WithRandomID(), leases.WithExpiration(time.Hour)); err == nil {
		_, _ = client.SnapshotService(s.cfg.Snapshotter).View(leases.WithLease(ctx, lease.ID), lease.ID, "")
		_ = client.LeasesService().Delete(ctx, lease, leases.SynchronousDelete)
	}
}

// listUnused returns the images that no container uses, least recently used first. It updates the
// last-used time of the other images.
func listUnused(ctx context.Context, client *containerd.Client, now time.Time) ([]images.Image, error) {
	containers, err := client.ContainerService().List(ctx)
	if err != nil {
		return nil, err
	}
	inUse := map[string]bool{}
	for _, c := range containers {
		inUse[c.Image], inUse[c.Labels[DigestLabel]] = true, true
	}
	records, err := client.ImageService().List(ctx)
	var found []images.Image
	for _, record := range records {
		if inUse[record.Name] || inUse[record.Target.Digest.String()] {
			touch(ctx, client, record, now)
		} else if !lastUsed(record).IsZero() {
			found = append(found, record)
		}
	}
	slices.SortFunc(found, func(a, b images.Image) int { return lastUsed(a).Compare(lastUsed(b)) })
	return found, err
}

// diskPercent returns the usage of the content store's filesystem as df does, or 0 if unknown.
func diskPercent(ctx context.Context, client *containerd.Client) int {
	_, fs, err := statContent(ctx, client)
	if err != nil {
		return 0
	}
	used := fs.Blocks - fs.Bfree
	return int(100 * used / max(1, used+fs.Bavail))
}

// statContent returns the directory of the content store, and the usage of its filesystem.
func statContent(ctx context.Context, client *containerd.Client) (dir string, fs syscall.Statfs_t, err error) {
	resp, err := client.IntrospectionService().Plugins(ctx, "type==io.containerd.content.v1")
	if err != nil {
		return "", fs, err
	}
	for _, plugin := range resp.GetPlugins() {
		dir = cmp.Or(dir, plugin.GetExports()["root"])
	}
	err = syscall.Statfs(dir, &fs)
	return dir, fs, err
}
