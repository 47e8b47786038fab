package debimage

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Builder builds one layer at a time.
type Builder struct {
	// MavenRepository is a URL. Empty: Maven Central.
	MavenRepository string

	scratch, cache string
	busy           chan struct{}
}

// NewBuilder returns a Builder that owns the directory scratch. If cache is not empty, layers are kept in
// that directory, which several processes may share.
func NewBuilder(scratch, cache string) *Builder {
	return &Builder{scratch: scratch, cache: cache, busy: make(chan struct{}, 1)}
}

// UserCache returns the cache that development servers and tests share, or "" without a home directory.
func UserCache() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "berth-images")
}

// Request describes a layer.
type Request struct {
	Packages []string
	// Maven lists JARs as GROUP:ARTIFACT:VERSION[:CLASSIFIER]@sha256:CHECKSUM. They imply Debian's Java runtime.
	Maven []string
	// Release is Debian's code name. Empty: the default.
	Release string
	Arch    string
	// Refresh ignores and replaces the cached layer.
	Refresh  bool
	Progress func(*berthv1.BuildProgress)
}

func (r Request) report(step string, packages, percent int) {
	r.Progress(&berthv1.BuildProgress{Step: step, Arch: r.Arch, Packages: uint32(packages), Percent: uint32(percent)})
}

// Layer is a root filesystem in a tar archive, compressed with zstd. The caller must close Content.
type Layer struct {
	Packages []string        `json:"packages"`
	Release  string          `json:"release,omitempty"`
	Arch     string          `json:"arch"`
	Digest   digest.Digest   `json:"digest"`
	DiffIDs  []digest.Digest `json:"diff_ids"`
	Size     int64           `json:"size"`
	Content  *os.File        `json:"-"`
}

// Build returns the layer from the cache, or builds it.
func (b *Builder) Build(ctx context.Context, r Request) (*Layer, error) {
	if err := cmp.Or(Check(r.Packages, r.Maven...), CheckRelease(r.Release)); err != nil {
		return nil, err
	}
	if l := b.cached(r); l != nil {
		return l, nil
	}
	if len(b.busy) > 0 {
		r.report("waiting", 0, 0)
	}
	select {
	case b.busy <- struct{}{}:
		defer func() { <-b.busy }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if l := b.cached(r); l != nil { // by the build that has just finished
		return l, nil
	}
	l, err := b.build(ctx, r)
	if ctx.Err() != nil && err != nil {
		return nil, ctx.Err()
	}
	return l, explain(err, orDefault(r.Release))
}

func (b *Builder) build(ctx context.Context, r Request) (*Layer, error) {
	work, err := filepath.Abs(b.scratch)
	if err != nil {
		return nil, err
	}
	if err := os.RemoveAll(work); err != nil { // after a crash
		return nil, err
	}
	defer os.RemoveAll(work)
	if err := os.MkdirAll(work, 0o755); err != nil {
		return nil, err
	}
	jars, err := b.downloadJARs(ctx, r, work)
	if err != nil {
		return nil, err
	}
	packages := slices.Concat(base, r.Packages)
	if len(jars) > 0 {
		packages = append(packages, javaRuntime)
	}
	r.report("resolving", 0, 0)
	files, err := debs.Closure{
		Release: orDefault(r.Release), Arch: r.Arch, Packages: normalize(packages), MaxBytes: maxDownload,
		Progress: func(packages, percent int) { r.report("downloading", packages, percent) },
	}.Download(ctx, work)
	if err != nil {
		return nil, err
	}
	l := &Layer{Packages: normalize(r.Packages), Release: r.Release, Arch: r.Arch}
	if l.Content, err = os.Create(filepath.Join(work, "layer")); err != nil {
		return nil, err
	}
	if err = l.write(ctx, files, jars, r); err == nil {
		err = b.keep(r, l)
	}
	if err == nil {
		_, err = l.Content.Seek(0, io.SeekStart)
	}
	if err != nil {
		l.Content.Close()
		return nil, err
	}
	return l, nil
}

// write fills Content with the packages' files and the JARs, and sets the digests and the size.
func (l *Layer) write(ctx context.Context, files []string, jars []jar, r Request) error {
	compressed, plain := digest.SHA256.Digester(), digest.SHA256.Digester()
	zw, err := zstd.NewWriter(io.MultiWriter(l.Content, compressed.Hash()), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	root := newRootFS(io.MultiWriter(zw, plain.Hash()))
	for i, file := range files {
		r.report("unpacking", len(files), 100*i/len(files))
		if err := root.addPackage(ctx, file); err != nil {
			return err
		}
	}
	for _, j := range jars {
		if err := root.addJAR(j); err != nil {
			return err
		}
	}
	if err := errors.Join(root.finish(), zw.Close()); err != nil {
		return err
	}
	l.Digest, l.DiffIDs = compressed.Digest(), []digest.Digest{plain.Digest()}
	l.Size, err = l.Content.Seek(0, io.SeekCurrent)
	return err
}

func (b *Builder) recordPath(r Request) string {
	return filepath.Join(b.cache, key(r.Release, r.Packages, r.Maven)+"-"+r.Arch+".json")
}

func (b *Builder) layerPath(l *Layer) string {
	return filepath.Join(b.cache, l.Digest.Encoded()+".tar.zst")
}

// cached returns nil unless the cache has an intact copy of the layer.
func (b *Builder) cached(r Request) *Layer {
	if b.cache == "" || r.Refresh {
		return nil
	}
	l := &Layer{}
	if jsonfile.Read(b.recordPath(r), l) != nil || l.Digest.Validate() != nil {
		return nil
	}
	var err error
	if l.Content, err = os.Open(b.layerPath(l)); err != nil {
		return nil
	}
	if got, err := digest.FromReader(io.NewSectionReader(l.Content, 0, l.Size)); err != nil || got != l.Digest {
		l.Content.Close()
		return nil
	}
	return l
}

// keep copies a layer to the cache.
func (b *Builder) keep(r Request, l *Layer) error {
	if b.cache == "" {
		return nil
	}
	if err := os.MkdirAll(b.cache, 0o755); err != nil {
		return err
	}
	err := atomicfile.Stream(b.layerPath(l), 0o644, atomicfile.NoSync, func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(l.Content, 0, l.Size))
		return err
	})
	if err != nil {
		return err
	}
	return jsonfile.Write(b.recordPath(r), l, 0o644, atomicfile.NoSync)
}

// explain adds a kind and a remedy to the error of a build.
func explain(err error, release string) error {
	const other = problem.Command("berth image import")
	if _, explained := errors.AsType[*problem.Error](err); err == nil || explained {
		return err
	}
	text := strings.Join(strings.Fields(err.Error()), " ")
	switch {
	case errors.Is(err, debs.ErrNoTools):
		return problem.New(problem.Unsupported, "", "the server cannot build images: %s", text).
			WithRemedy("on the servers, %s, or add an image with %s", distro.Remedy(distro.DebianArchive), other)
	case errors.Is(err, debs.ErrMirror):
		return problem.New(problem.Unavailable, "", "%s", text).
			WithRemedy("check the servers' access to the mirror of Debian %s in their apt sources, or add an image with %s", release, other)
	case errors.Is(err, debs.ErrUnresolved), errors.Is(err, errTooLarge):
		return problem.New(problem.Invalid, "packages", "%s", text).
			WithRemedy("use packages from the component main of Debian %s that do not conflict and are within the size limit", release)
	}
	return problem.New(problem.Internal, "", "building the image: %s", text)
}
