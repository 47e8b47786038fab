package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/drivers/container/internal/hostpath"
)

// archiveSource names an archive after its path and change time, so a new version of the file
// is imported again.
func (s *Store) archiveSource(path string) (source, error) {
	if !filepath.IsAbs(path) {
		return source{}, invalid("archive path %q is not absolute", path)
	}
	resolved, err := hostpath.Resolve(path, s.cfg.ArchiveDirs)
	if errors.Is(err, hostpath.ErrNotAllowed) {
		return source{}, invalid("this node does not allow image archives from %s", path).
			WithRemedy("add the directory to agent.container.image_dirs")
	}
	var st syscall.Stat_t
	if err == nil {
		err = syscall.Stat(resolved, &st)
	}
	if err != nil {
		return source{}, invalid("cannot read archive %s: %w", path, err)
	}
	if st.Mode&syscall.S_IFMT != syscall.S_IFREG {
		return source{}, invalid("archive %s is not a regular file", path)
	}
	version := sha256.Sum256(fmt.Appendln(nil, resolved, st.Ino, st.Size, st.Ctim.Nano()))
	return source{name: fmt.Sprintf("berth.invalid/archive:%x", version[:16]), archive: resolved}, nil
}

// importArchive copies an OCI or Docker archive into the content store and returns its index.
// The names inside the archive are ignored, so an archive cannot replace another job's image.
func importArchive(ctx context.Context, store content.Store, path string) (target ocispec.Descriptor, err error) {
	f, err := os.Open(path)
	if err != nil {
		return target, err
	}
	defer f.Close()
	r, err := compression.DecompressStream(f)
	if err != nil {
		return target, err
	}
	defer r.Close()
	if target, err = archive.ImportIndex(ctx, store, r); err != nil {
		return target, err
	}
	var index ocispec.Index
	if err := readJSON(ctx, store, target, &index); err != nil {
		return target, err
	}
	candidates := map[string]bool{}
	for _, m := range index.Manifests {
		native := m.Platform == nil || platforms.DefaultStrict().Match(*m.Platform)
		if native && m.Annotations[images.AnnotationManifestSubject] == "" {
			candidates[m.Digest.String()] = true
		}
	}
	if len(candidates) > 1 {
		return target, invalid("archive %s contains %d images", path, len(candidates)).WithRemedy("save one image per archive")
	}
	return target, images.Walk(ctx, children(store), target)
}
