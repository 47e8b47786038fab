package packs

import (
	"context"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upload turns each file of -upload into an image that holds /upload/VARIABLE, and sets the variable to
// that image. It pushes the images only after the servers have validated the operation.
func (c *change) upload(ctx context.Context) error {
	paths, err := pairs("-upload", c.uploads)
	if err != nil || len(paths) == 0 {
		return err
	}
	api, err := c.API()
	if err != nil {
		return err
	}
	var pushes []*ocirepo.Push
	for _, name := range cli.SortedKeys(paths) {
		if _, ok := c.q.GetValues()[name]; ok {
			return problem.New(problem.Invalid, "-upload", "-set also sets %q", name)
		}
		f, size, err := openRegular(paths[name])
		if err != nil {
			return err
		}
		defer f.Close()
		push := &ocirepo.Push{Registry: api.Registry, To: berthv1.StoreImage{Namespace: api.Namespace(), Repository: "packs/" + c.q.GetName() + "/upload", Tag: name}}
		if push.From, push.To.Digest, err = ocirepo.FileImage("upload/"+name, f, size); err != nil {
			return problem.New(problem.Invalid, paths[name], "cannot read the file: %w", ui.PathCause(err))
		}
		c.q.Values[name], pushes = push.To.String(), append(pushes, push)
	}
	if c.q.GetDryRun() {
		return nil
	}
	preview := proto.CloneOf(c.q)
	preview.DryRun = true
	if err := c.call(ctx, preview, func(*berthv1.PackProgress) error { return nil }); err != nil {
		return err
	}
	for _, push := range pushes {
		if err := c.pushUpload(ctx, push, paths[push.To.Tag]); err != nil {
			return err
		}
	}
	return nil
}

func (c *change) pushUpload(ctx context.Context, push *ocirepo.Push, path string) error {
	report := func(message string) error {
		return c.print(&berthv1.PackProgress{Step: "image", Object: path, Message: message})
	}
	if err := report("uploading"); err != nil {
		return err
	}
	image, err := push.Run(ctx, push.To.Digest)
	if err != nil {
		return err
	}
	return report("uploaded " + bytesize.Format(image.GetSize()))
}

func openRegular(path string) (*os.File, int64, error) {
	info, err := os.Stat(path) // opening a FIFO would block
	if err == nil && !info.Mode().IsRegular() {
		return nil, 0, problem.New(problem.Invalid, path, "cannot upload it: it is not a regular file")
	}
	var f *os.File
	if err == nil {
		f, err = os.Open(path)
	}
	if err != nil {
		return nil, 0, problem.New(problem.Invalid, path, "cannot read the file: %w", ui.PathCause(err))
	}
	return f, info.Size(), nil
}
