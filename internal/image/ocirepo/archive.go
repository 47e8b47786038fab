package ocirepo

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
)

// maxArchiveFiles bounds the memory for an archive's table of contents.
const maxArchiveFiles = 100_000

// archive is a tar file in the OCI image layout or in the format of docker save.
type archive struct {
	files map[string]*io.SectionReader
	// listed is the content of index.json.
	listed []ocispec.Descriptor
	// manifests and blobs hold the content that is not a file of the archive.
	manifests map[string]*Manifest
	blobs     map[string]func() (io.ReadCloser, error)
}

// IsArchive reports whether an uncompressed file is an OCI or Docker archive, even a truncated one.
func IsArchive(r io.ReaderAt, size int64) bool {
	files, _ := readTar(r, size)
	for name := range files {
		if name == ocispec.ImageLayoutFile || name == "manifest.json" || strings.HasPrefix(name, "blobs/sha256/") || path.Base(name) == "layer.tar" {
			return true
		}
	}
	return false
}

// OpenArchive returns the content of an uncompressed OCI or Docker archive, and the digest of its image.
// If the archive has several images, it selects the one with the tag.
func OpenArchive(r io.ReaderAt, size int64, tag string) (repo Repository, reference string, err error) {
	a := &archive{manifests: map[string]*Manifest{}, blobs: map[string]func() (io.ReadCloser, error){}}
	if a.files, err = readTar(r, size); err != nil {
		return nil, "", badArchive("%w", err).WithRemedy("check that it is a complete OCI or Docker archive")
	}
	switch {
	case a.files[ocispec.ImageIndexFile] != nil:
		reference, err = a.openLayout(tag)
	case a.files["manifest.json"] != nil:
		reference, err = a.openDocker(tag)
	default:
		err = badArchive("it has neither index.json nor manifest.json").WithRemedy("create it with docker save or skopeo copy")
	}
	return a, reference, err
}

func badArchive(format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, "archive", "invalid image archive: "+format, args...)
}

// readTar locates the files of a tar file. After an error, it returns those found so far.
func readTar(r io.ReaderAt, size int64) (map[string]*io.SectionReader, error) {
	files := map[string]*io.SectionReader{}
	links := map[string]string{} // docker save links repeated layers
	whole := io.NewSectionReader(r, 0, size)
	entries := tar.NewReader(whole)
	for range maxArchiveFiles {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			for name, target := range links {
				if f := files[target]; f != nil && links[target] == "" {
					files[name] = f
				}
			}
			return files, nil
		}
		if err != nil {
			return files, err
		}
		switch name := path.Clean(h.Name); h.Typeflag {
		case tar.TypeReg:
			offset, _ := whole.Seek(0, io.SeekCurrent) // this seek cannot fail
			files[name] = io.NewSectionReader(r, offset, h.Size)
		case tar.TypeSymlink:
			links[name] = path.Join(path.Dir(name), h.Linkname)
		}
	}
	return files, errors.New("too many files")
}

func (a *archive) open(name string) (io.ReadCloser, error) {
	f := a.files[path.Clean(name)]
	if f == nil {
		return nil, problem.New(problem.NotFound, "archive", "the archive lacks %.200s", name)
	}
	return io.NopCloser(io.NewSectionReader(f, 0, f.Size())), nil
}

func (a *archive) readJSON(name string, dst any) error {
	f, err := a.open(name)
	if err != nil {
		return err
	}
	if err := json.NewDecoder(io.LimitReader(f, MaxManifest)).Decode(dst); err != nil {
		return badArchive("%s: %w", name, err)
	}
	return nil
}

// hasTag reports whether the name of an image in an archive is the tag or ends with it.
func hasTag(name, tag string) bool { return name == tag || strings.HasSuffix(name, ":"+tag) }

func errSeveralImages(n int, tag string) error {
	return badArchive("it contains %d images, and not exactly one with the tag %q", n, tag).WithRemedy("save one image per archive")
}

func (a *archive) openLayout(tag string) (string, error) {
	var index ocispec.Index
	if err := a.readJSON(ocispec.ImageIndexFile, &index); err != nil {
		return "", err
	}
	if a.listed = index.Manifests; len(a.listed) > maxDescriptors {
		return "", badArchive("index.json lists more than %d manifests", maxDescriptors)
	}
	var images, tagged []string
	for _, d := range a.listed {
		c, _, err := a.parse(string(d.Digest))
		if err != nil {
			return "", err
		}
		name := d.Annotations[ocispec.AnnotationRefName]
		if c.Subject != nil || strings.HasPrefix(name, "sha256-") || d.Annotations["io.containerd.manifest.subject"] != "" {
			continue
		}
		if images = append(images, string(d.Digest)); hasTag(name, tag) {
			tagged = append(tagged, string(d.Digest))
		}
	}
	slices.Sort(images)
	if images = slices.Compact(images); len(images) != 1 && len(tagged) != 1 {
		return "", errSeveralImages(len(images), tag)
	}
	return a.withoutMissingPlatforms(append(tagged, images...)[0])
}

// withoutMissingPlatforms replaces an index whose archive has only some of its platforms, as
// docker save writes it.
func (a *archive) withoutMissingPlatforms(root string) (string, error) {
	c, m, err := a.parse(root)
	if err != nil {
		return "", err
	}
	present := slices.DeleteFunc(slices.Clone(c.Manifests), func(d ocispec.Descriptor) bool { return a.files[blobPath(string(d.Digest))] == nil })
	if len(present) == len(c.Manifests) || len(present) == 0 {
		return root, nil
	}
	data, err := json.Marshal(ocispec.Index{Versioned: c.Versioned, MediaType: m.MediaType, Manifests: present, Annotations: c.Annotations})
	m = NewManifest(m.MediaType, data)
	a.manifests[m.Digest] = m
	return m.Digest, err
}

func (a *archive) parse(digest string) (*Content, *Manifest, error) {
	m, err := a.Manifest(context.Background(), digest)
	if err != nil {
		return nil, nil, err
	}
	c, err := m.Parse()
	return c, m, err
}

func blobPath(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }

func (a *archive) Manifest(ctx context.Context, reference string) (*Manifest, error) {
	if i := slices.IndexFunc(a.listed, func(d ocispec.Descriptor) bool { return d.Annotations[ocispec.AnnotationRefName] == reference }); i >= 0 && !strings.Contains(reference, ":") {
		reference = string(a.listed[i].Digest)
	}
	if m := a.manifests[reference]; m != nil {
		return m, nil
	}
	data, err := ReadBlob(ctx, a, reference, MaxManifest)
	if err != nil {
		return nil, err
	}
	var c Content
	if err := json.Unmarshal(data, &c); err != nil {
		return nil, badManifest("%w", err)
	}
	if c.Config.Digest == "" {
		return NewManifest(cmp.Or(c.MediaType, ocispec.MediaTypeImageIndex), data), nil
	}
	return NewManifest(cmp.Or(c.MediaType, ocispec.MediaTypeImageManifest), data), nil
}

func (a *archive) Blob(_ context.Context, digest string) (io.ReadCloser, error) {
	if open := a.blobs[digest]; open != nil {
		return open()
	}
	f, err := a.open(blobPath(digest))
	if err != nil {
		return nil, err
	}
	return Verified(f, digest), nil
}

func (a *archive) Referrers(_ context.Context, subject string) (all []ocispec.Descriptor, _ error) {
	for _, d := range a.listed {
		if c, m, err := a.parse(string(d.Digest)); err == nil && c.Subject != nil && string(c.Subject.Digest) == subject {
			referrer, _ := m.Referrer() // the manifest is valid
			all = append(all, referrer)
		}
	}
	return all, nil
}
