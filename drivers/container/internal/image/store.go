// Package image pulls, imports, unpacks and garbage-collects the container driver's images.
// containerd holds all state. An image is registered there only after it has been verified and
// unpacked, and a failed pull leaves nothing behind.
package image

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/berthd/berth/drivers/container/internal/daemon"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/lib/flight"
	"github.com/berthd/berth/problem"
)

// Pull policies.
const (
	Missing = "missing"
	Always  = "always"
	Never   = "never"
)

// Config configures a Store.
type Config struct {
	// Snapshotter is the containerd snapshotter. Default: overlayfs.
	Snapshotter string
	// LazySnapshotter is a remote snapshotter that is tried before layers are downloaded. It may be empty.
	LazySnapshotter string
	// ArchiveDirs are the directories from which archives may be imported.
	ArchiveDirs []string
	// DockerConfig is the directory of Docker's config.json. Default: $DOCKER_CONFIG or ~/.docker.
	DockerConfig string
	// CertsDirs hold a directory per registry, with certificates or containerd's hosts.toml.
	CertsDirs []string
	// Mirrors maps a registry to the URL of a mirror, which is tried first.
	Mirrors map[string]string
	// PlainHTTP lists the registries that do not use TLS.
	PlainHTTP []string
	// Cluster reads the cluster's image store. It may be nil.
	Cluster Cluster
	// Egress restricts the addresses that images are downloaded from.
	Egress *egress.Policy
	// StallTimeout fails a request that receives no data for this long. Default: 30 seconds.
	StallTimeout time.Duration
	// MaxAge is how long an unused image is kept. Default: 72 hours.
	MaxAge time.Duration
	// MaxDiskPercent is the disk usage above which unused images are deleted early. Default: 85.
	MaxDiskPercent int
}

// Store manages the images of one containerd. It is safe for concurrent use.
type Store struct {
	cfg     Config
	daemon  *daemon.Daemon
	flights flight.Group[*Image]
	// retryDelay is the first delay between attempts of a pull.
	retryDelay time.Duration
	// unpackMu is held exclusively to delete an image, whose layers an unpack may be reusing.
	unpackMu sync.RWMutex
	// imageCache caches an Image by the digest of its manifest or index.
	imageCache sync.Map
	// fileInstalls admits one image file at a time, because each may take a share of the disk space that is free at its start.
	fileInstalls *semaphore.Weighted
}

// New returns a Store. It does no I/O.
func New(d *daemon.Daemon, cfg Config) *Store {
	cfg.Snapshotter = cmp.Or(cfg.Snapshotter, "overlayfs")
	cfg.StallTimeout = cmp.Or(cfg.StallTimeout, 30*time.Second)
	cfg.MaxAge = cmp.Or(cfg.MaxAge, 72*time.Hour)
	cfg.MaxDiskPercent = cmp.Or(cfg.MaxDiskPercent, 85)
	return &Store{cfg: cfg, daemon: d, retryDelay: time.Second, fileInstalls: semaphore.NewWeighted(1)}
}

// Snapshotter returns the name of the snapshotter that holds the unpacked images.
func (s *Store) Snapshotter() string { return s.cfg.Snapshotter }

// source is a parsed image reference.
type source struct {
	name    string // in containerd
	archive string // empty for an image from a registry
	file    *File  // set if archive is a SquashFS or SIF file
	login   Login  // zero: use the node's credentials
}

func (src source) String() string { return cmp.Or(src.archive, src.name) }

func (s *Store) parse(ref string) (source, error) {
	if transport, path, _ := strings.Cut(ref, ":"); transport == "oci-archive" || transport == "docker-archive" {
		return s.archiveSource(path)
	}
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return source{}, invalid("invalid image reference %q: %w", ref, err)
	}
	return source{name: named.String()}, nil
}

// Ensure returns an unpacked image, and pulls or imports it first if the policy requires that.
// Concurrent calls share one pull. login and progress may be nil.
func (s *Store) Ensure(ctx context.Context, ref, policy string, login LoginFunc, progress func(string)) (*Image, error) {
	src, err := s.parse(ref)
	if err != nil {
		return nil, err
	}
	return s.ensure(ctx, src, policy, login, progress)
}

func (s *Store) ensure(ctx context.Context, src source, policy string, login LoginFunc, progress func(string)) (*Image, error) {
	client, err := s.daemon.Client(ctx)
	if err != nil {
		return nil, err
	}
	if policy != Always || src.archive != "" {
		img, err := s.loadCached(ctx, client, src.name)
		if !errdefs.IsNotFound(err) {
			return img, toProblem(ctx, src, err)
		}
	}
	if policy == Never && src.archive == "" {
		return nil, invalid("image %s is not on this node and pull_policy is \"never\"", src).
			WithRemedy("import it with: ctr -n %s images import FILE", daemon.Namespace)
	}
	if login != nil && src.archive == "" {
		if src.login, err = login(ctx); err != nil {
			return nil, err
		}
	}
	img, leave, err := s.flights.Do(ctx, src.flightKey(requester(ctx)), progress, func(ctx context.Context, report func(string)) (*Image, error) {
		img, err := s.install(ctx, client, src, report)
		if err = toProblem(ctx, src, err); problem.Is(err, problem.Exhausted) {
			_, _ = s.collect(ctx, time.Now(), true) // frees space for the next attempt
		}
		return img, err
	})
	if err != nil {
		return nil, err
	}
	leave()
	return img, nil
}

// loadCached returns an image that containerd already has.
func (s *Store) loadCached(ctx context.Context, client *containerd.Client, name string) (*Image, error) {
	record, err := client.ImageService().Get(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := checkVisible(ctx, client.ContentStore(), record); err != nil {
		return nil, err
	}
	touch(ctx, client, record, time.Now())
	img, err := s.describe(ctx, client.ContentStore(), record)
	if err != nil {
		return nil, err
	}
	if _, err = client.SnapshotService(s.cfg.Snapshotter).Stat(ctx, img.Snapshot); errdefs.IsNotFound(err) {
		if s.useLazySnapshot(ctx, client, img) {
			return img, nil
		}
		err = s.unpack(ctx, client, record) // NotFound if the layers were never downloaded
	}
	return img, err
}

// install fetches, unpacks and registers an image. A lease protects its blobs and snapshots from
// garbage collection until it is registered.
func (s *Store) install(ctx context.Context, client *containerd.Client, src source, report func(string)) (_ *Image, err error) {
	lease, err := client.LeasesService().Create(ctx, leases.WithRandomID(), leases.WithExpiration(24*time.Hour))
	if err != nil {
		return nil, err
	}
	defer func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err == nil {
			_ = client.LeasesService().Delete(ctx, lease) // if this fails, the lease expires
			return
		}
		// The next attempt must not resume a corrupt download.
		_ = client.LeasesService().Delete(ctx, lease, leases.SynchronousDelete)
		s.sweep(ctx, client)
	}(context.WithoutCancel(ctx))
	ctx = leases.WithLease(ctx, lease.ID)

	var target ocispec.Descriptor
	switch {
	case src.file != nil:
		report("converting " + src.archive)
		if err := s.fileInstalls.Acquire(ctx, 1); err != nil {
			return nil, err
		}
		defer s.fileInstalls.Release(1)
		target, err = importFile(ctx, client, src)
	case src.archive != "":
		report("importing " + src.archive)
		target, err = importArchive(ctx, client.ContentStore(), src.archive)
	default:
		report("pulling " + src.name)
		target, err = s.pull(ctx, client.ContentStore(), src, report)
	}
	if err != nil {
		return nil, err
	}
	record := images.Image{Name: src.name, Target: target, Labels: usedLabels(time.Now())}
	img, err := s.describe(ctx, client.ContentStore(), record)
	if err != nil {
		return nil, err
	}
	if !s.useLazySnapshot(ctx, client, img) {
		report(fmt.Sprintf("unpacking %s", src))
		if err := s.unpack(ctx, client, record); err != nil {
			return nil, err
		}
	}
	if err := register(ctx, client, record); err != nil {
		return nil, err
	}
	report(fmt.Sprintf("image %s is ready (%s)", src, target.Digest))
	return img, nil
}

func (s *Store) unpack(ctx context.Context, client *containerd.Client, record images.Image) error {
	s.unpackMu.RLock()
	defer s.unpackMu.RUnlock()
	return containerd.NewImage(client, record).Unpack(ctx, s.cfg.Snapshotter)
}
