package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/diskimage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/images"
	"github.com/berthd/berth/server/internal/rpc"
	"github.com/berthd/berth/server/state"
)

// retainedVersions is how many versions of an image are kept on import, in addition to those that jobs
// use.
const retainedVersions = 3

// imageService manages the cluster's images.
type imageService struct {
	berthv1.UnimplementedImageServiceServer
	a *Service
}

var imageName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,126}$`)

// ImportImage runs on the leader. The image is validated and stored on disk before it is added to
// the state. The other servers then copy it.
func (s imageService) ImportImage(stream grpc.ClientStreamingServer[berthv1.ImportImageRequest, berthv1.Image]) error {
	if s.a.Files == nil {
		return problem.New(problem.Unsupported, "", "this server has no image store")
	}
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		err = problem.New(problem.Invalid, "image", "no image was sent")
	}
	if err != nil {
		return err
	}
	image := proto.CloneOf(first.GetImage())
	if err := CheckImage(image); err != nil {
		return err
	}
	in, err := s.a.Files.Begin()
	if err != nil {
		return err
	}
	defer in.Abort()
	for chunk := first; ; {
		if _, err := in.Write(chunk.GetData()); err != nil {
			return err
		}
		if chunk, err = stream.Recv(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	if err := in.Check(first.GetChecksum()); err != nil {
		return err
	}
	stored, err := s.importFile(stream.Context(), image, in)
	if err != nil {
		return err
	}
	return stream.SendAndClose(stored)
}

// importFile checks, stores and registers a complete upload.
func (s imageService) importFile(ctx context.Context, image *berthv1.Image, in *images.Incoming) (*berthv1.Image, error) {
	image.ExtraDisks = nil // output only
	if diskimage.NeedsUnpacking(in, in.Size(), diskimage.Format(image.GetFormat())) {
		return s.importOVA(ctx, image, in)
	}
	if err := Describe(image, in); err != nil {
		return nil, err
	}
	if err := in.Commit(); err != nil {
		return nil, err
	}
	return s.a.Register(ctx, image)
}

// Register adds an image whose content is on this server's disk to the state.
func (a *Service) Register(ctx context.Context, image *berthv1.Image) (*berthv1.Image, error) {
	_, err := a.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ImageRegistered{ImageRegistered: &berthv1.ImageRegistered{Image: image}}
	})
	if err != nil {
		return nil, err
	}
	if err := (imageService{a: a}).retire(ctx, image.GetName()); err != nil {
		return nil, err
	}
	return findImage(a.Store.View(), image.GetName()+"@"+image.GetDigest())
}

// CheckImage validates the metadata of an image.
func CheckImage(i *berthv1.Image) error {
	formats := []string{"", "auto", "qcow2", "raw", "vmdk", "vdi", "vhdx", "iso", "ova", "file"}
	switch {
	case !imageName.MatchString(i.GetName()):
		return problem.New(problem.Invalid, "image.name", "invalid image name %.140q", i.GetName()).
			WithRemedy(`use at most 127 lower-case letters, digits, ".", "-" and "_", such as "debian-12"`)
	case !slices.Contains([]string{"", "amd64", "arm64"}, i.GetArch()):
		return problem.New(problem.Invalid, "image.arch", "%q is neither amd64 nor arm64", i.GetArch())
	case !slices.Contains(formats, i.GetFormat()):
		return problem.New(problem.Invalid, "image.format", "unknown image format %q", i.GetFormat()).WithRemedy("use %s", rpc.OrList(formats[1:]))
	case len(i.GetDescription()) > 1024 || len(i.GetOs()) > 64 || len(i.GetFirmware()) > 16:
		return problem.New(problem.Invalid, "image.description", "the description, OS or firmware is too long: the limits are 1024, 64 and 16 bytes")
	}
	return nil
}

// Describe fills in metadata from the content, and rejects metadata that contradicts it.
func Describe(image *berthv1.Image, in *images.Incoming) error {
	info, err := diskimage.Inspect(in, in.Size(), diskimage.Format(image.GetFormat()))
	if err != nil {
		return err
	}
	if info.Disk != nil {
		if err := info.Disk.Verify(); err != nil {
			return err
		}
	}
	return describeAs(image, in, info)
}

// describeAs is like Describe for a file that has already been inspected.
func describeAs(image *berthv1.Image, in *images.Incoming, info *diskimage.Info) error {
	image.Format, image.Digest = string(info.Format), in.Digest()
	image.Size, image.VirtualSize = uint64(in.Size()), uint64(info.VirtualSize)
	if h := info.Hints.Arch; h != "" && image.GetArch() != "" && h != image.GetArch() {
		return problem.New(problem.Invalid, "image.arch", "the architecture is given as %s, but the partitions are for %s", image.GetArch(), h)
	}
	for field, hint := range map[*string]string{&image.Arch: info.Hints.Arch, &image.Os: info.Hints.OS, &image.Firmware: info.Hints.Firmware} {
		if *field == "" {
			*field = hint
		}
	}
	if image.GetArch() == "" {
		image.Arch = "amd64"
	}
	return nil
}

// retire deletes the oldest versions of an image, except those that jobs use.
func (s imageService) retire(ctx context.Context, name string) error {
	view := s.a.Store.View()
	kept := 0
	var old []string
	for i := range view.ImagesNamed(name) {
		if kept++; kept > retainedVersions && len(jobsOf(view, i)) == 0 {
			old = append(old, i.GetDigest())
		}
	}
	if len(old) == 0 {
		return nil
	}
	return s.deleteDigests(ctx, name, old)
}

func (s imageService) deleteDigests(ctx context.Context, name string, digests []string) error {
	_, err := s.a.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ImageDeleted{ImageDeleted: &berthv1.ImageDeleted{Name: name, Digests: digests}}
	})
	return err
}

func (s imageService) ListImages(ctx context.Context, q *berthv1.ListImagesRequest) (*berthv1.ListImagesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Image{})
	if err != nil {
		return nil, err
	}
	return rpc.Read(ctx, s.a.Backend, q, []state.Topic{{Table: state.TableImages}}, func(view *state.View) (*berthv1.ListImagesResponse, error) {
		page, next, err := p.Page(ctx, pageOfImages(view, p), imageKey)
		s.a.Keeper.Mark(ctx, page...)
		return &berthv1.ListImagesResponse{Images: page, NextPageToken: next}, err
	})
}

// imageKey returns an image's sort key.
func imageKey(i *berthv1.Image) string {
	return fmt.Sprintf("%s@%d", i.GetName(), i.GetModifyRevision())
}

// pageOfImages returns a page's candidates, with the latest versions marked.
func pageOfImages(view *state.View, p *rpc.Pager[*berthv1.Image]) iter.Seq[*berthv1.Image] {
	name, revision, _ := strings.Cut(p.From, "@")
	from, _ := strconv.ParseUint(revision, 10, 64)
	return func(yield func(*berthv1.Image) bool) {
		for i := range rpc.WithPrefix(view.Images(max(name, p.Prefix)), p.Prefix, (*berthv1.Image).GetName, true) {
			if i.GetName() == name && i.GetModifyRevision() > from {
				continue // on the previous page
			}
			c := proto.CloneOf(i)
			c.Newest = view.Image(i.GetName()) == i
			if !yield(c) {
				return
			}
		}
	}
}

func (s imageService) GetImage(ctx context.Context, q *berthv1.GetImageRequest) (*berthv1.Image, error) {
	return rpc.Read(ctx, s.a.Backend, q, []state.Topic{{Table: state.TableImages}}, func(view *state.View) (*berthv1.Image, error) {
		i, err := findImage(view, q.GetName())
		if err != nil {
			return nil, err
		}
		i.Jobs = jobsOf(view, i)
		s.a.Keeper.Mark(ctx, i)
		return i, nil
	})
}

// findImage returns a copy of an image, which the caller may modify.
func findImage(view *state.View, ref string) (*berthv1.Image, error) {
	i := view.Image(ref)
	if i == nil {
		return nil, problem.New(problem.NotFound, "image", "image %q not found", ref).
			WithRemedy("list the images with berth image list, or add one with berth image import")
	}
	c := proto.CloneOf(i)
	c.Newest = view.Image(i.GetName()) == i
	return c, nil
}

func (s imageService) DeleteImage(ctx context.Context, q *berthv1.DeleteImageRequest) (*berthv1.DeleteImageResponse, error) {
	view := s.a.Store.View()
	name, digest, pinned := strings.Cut(q.GetName(), "@")
	if _, err := findImage(view, q.GetName()); err != nil {
		return nil, err
	}
	resp := &berthv1.DeleteImageResponse{}
	for i := range view.ImagesNamed(name) {
		if pinned && i.GetDigest() != digest {
			continue
		}
		if jobs := jobsOf(view, i); len(jobs) > 0 && !q.GetForce() {
			return nil, problem.New(problem.Conflict, "name", "image %s@%s is in use by %s", name, i.GetDigest(), strings.Join(rpc.HideNames(rpc.PermissionsOf(ctx), jobs...), ", ")).
				WithRemedy("stop the jobs that use it, or use -force, after which their new instances cannot start")
		}
		resp.Digests = append(resp.Digests, i.GetDigest())
	}
	return resp, s.deleteDigests(ctx, name, resp.GetDigests())
}
