package command

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// copying follows a copy on its way, and shows how far it is.
type copying struct {
	progress *ui.Progress // nil: nobody looks
	images   []*berthv1.CapturedImage
	backup   *berthv1.Backup
	file     *client.CopyWriter // nil: no file comes
}

func (a *app) newCopying(o *output) *copying {
	c := &copying{}
	if o == nil || !o.forPrograms() {
		c.progress = a.newProgress()
	}
	return c
}

func (c *copying) follow(stream grpc.ServerStreamingClient[berthv1.CopyFrame], err error) error {
	if err != nil {
		return err
	}
	return client.FollowCopy(stream, func(f *berthv1.CopyFrame) error {
		switch {
		case f.GetProgress() != nil:
			c.show(f.GetProgress().GetStep(), f.GetProgress().GetDone(), f.GetProgress().GetTotal())
		case f.GetImage() != nil:
			c.images = append(c.images, f.GetImage())
		case f.GetBackup() != nil:
			c.backup = f.GetBackup()
		case f.GetChunk() != nil && c.file != nil:
			if err := c.file.Take(f.GetChunk()); err != nil {
				return err
			}
			c.show("sending the copy", c.file.Done, c.file.Size)
		}
		return nil
	})
}

// show shows what takes long enough to be looked at.
func (c *copying) show(step string, done, total uint64) {
	if c.progress != nil && max(done, total) >= 8<<20 {
		c.progress.Update([]ui.Stage{{Label: "MiB", Done: int(done >> 20), Total: int(max(done, total) >> 20), Detail: step}})
	}
}

// registerCopied says which state of the disks is meant.
func registerCopied(cmd *cobra.Command, req *berthv1.ExportAllocRequest) {
	registerTask(cmd, &req.Task, "the only one")
	cmd.Flags().StringVar(&req.Snapshot, "snapshot", "", "the disks as they were at this `snapshot`, not as they are now")
	cmd.Flags().BoolVar(&req.Consistent, "consistent", false, "have the guest's agent freeze the file systems for the instant")
}

func (a *app) allocExport() *cobra.Command {
	var image string
	req := &berthv1.ExportAllocRequest{}
	cmd := a.leaf("export ALLOC [FILE]", "Copy a virtual machine's disk to a file, or into the cluster's images",
		"The machine goes on; the copy is of one instant. FILE is a qcow2, raw or OVA as its name ends (.qcow2, .raw or .img, .ova) or -format says; - is standard output. "+
			"An OVA is the whole machine, for other hypervisors. With -image the disks become images of the cluster, which jobs can name.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			req.AllocId = args[0]
			switch {
			case image != "" && (len(args) > 1 || req.GetFormat() != "" || req.GetDisk() != ""):
				return problem.New(problem.Invalid, "-image", "images are of all disks, and no file").WithRemedy("leave out FILE, -format and -disk")
			case image != "":
				return a.capture(ctx, c, &berthv1.CaptureImagesRequest{Name: image, From: &berthv1.CaptureImagesRequest_Alloc{Alloc: req}})
			case len(args) < 2:
				return problem.New(problem.Invalid, "FILE", "is missing").WithRemedy("name a file, or an image with -image")
			}
			if req.Format == "" {
				req.Format = cmp.Or(map[string]string{".raw": "raw", ".img": "raw", ".ova": "ova"}[strings.ToLower(filepath.Ext(args[1]))], "qcow2")
			}
			return a.exportTo(ctx, c, req, args[1])
		})
	registerCopied(cmd, req)
	cmd.Flags().StringVar(&req.Disk, "disk", "", "`name` of the disk (default the only one)")
	cmd.Flags().StringVar(&req.Format, "format", "", "`qcow2, raw or ova` (default as the file's name ends)")
	cmd.Flags().StringVar(&image, "image", "", "`name` of an image of the cluster to make; further disks become <name>-<disk>")
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

// exportTo writes a file that is whole or not there.
func (a *app) exportTo(ctx context.Context, c *client.Client, req *berthv1.ExportAllocRequest, path string) error {
	if path == "-" {
		if a.term.Out {
			return problem.New(problem.Invalid, "FILE", "a disk is not for a terminal").WithRemedy("name a file")
		}
		return a.receiveFile(ctx, c, req, &copying{}, a.Out)
	}
	part, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".part-*")
	if err != nil {
		return problem.New(problem.Invalid, "FILE", "%w", err)
	}
	defer os.Remove(part.Name()) // not there when all went well
	defer part.Close()
	if err := a.receiveFile(ctx, c, req, a.newCopying(nil), part); err != nil {
		return err
	}
	info, err := part.Stat()
	if err == nil {
		err = part.Chmod(0o600)
	}
	if err == nil {
		err = os.Rename(part.Name(), path)
	}
	if err != nil {
		return problem.New(problem.Invalid, "FILE", "%w", err)
	}
	a.printf("%s is a copy of %s (%s, %s).\n", path, req.GetAllocId(), req.GetFormat(), ui.Bytes(uint64(info.Size())))
	return nil
}

func (a *app) receiveFile(ctx context.Context, c *client.Client, req *berthv1.ExportAllocRequest, f *copying, to io.Writer) error {
	f.file = &client.CopyWriter{To: to}
	if err := f.follow(c.Backups.ExportAlloc(ctx, req)); err != nil {
		return err
	}
	return f.file.Close()
}

// capture has the cluster keep disks as images.
func (a *app) capture(ctx context.Context, c *client.Client, req *berthv1.CaptureImagesRequest) error {
	f := a.newCopying(nil)
	if err := f.follow(c.Backups.CaptureImages(ctx, req)); err != nil {
		return err
	}
	for _, i := range f.images {
		a.printf("%s@%s has the disk %s.\n", i.GetImage().GetName(), i.GetImage().GetDigest(), i.GetDisk())
	}
	return nil
}

func (a *app) allocClone() *cobra.Command {
	var w watchFlags
	var o output
	req := &berthv1.ExportAllocRequest{}
	cmd := a.leaf("clone ALLOC JOB", "Start a new virtual machine from a copy of another one's disks",
		"JOB is a new job of one instance, with the spec of the other's group. Its disks begin as images that the cluster keeps (clone-JOB), made of the disks at one instant. "+
			"It is somebody else in the network: new MAC addresses, a new instance-id and host name for cloud-init, other ports of the host.",
		func(ctx context.Context, args []string) error {
			c, err := a.api()
			if err != nil {
				return err
			}
			alloc, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: args[0]})
			if err != nil {
				return err
			}
			job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Namespace: alloc.GetNamespace(), Job: alloc.GetJob(), Version: alloc.GetJobVersion()})
			if err != nil {
				return err
			}
			req.AllocId = alloc.GetId()
			task, err := onlyTask(job, alloc.GetGroup(), req.GetTask())
			if err != nil {
				return err
			}
			from := &berthv1.CaptureImagesRequest{From: &berthv1.CaptureImagesRequest_Alloc{Alloc: req}, Description: "disks of " + alloc.Name()}
			return a.runClone(ctx, c, from, args[1], func(*berthv1.Backup) (*berthv1.Job, string, string) { return job, alloc.GetGroup(), task }, &o, &w)
		})
	registerCopied(cmd, req)
	w.register(cmd)
	o.register(cmd)
	cmd.ValidArgsFunction = a.completeAllocs
	return cmd
}

func onlyTask(job *berthv1.Job, group, task string) (string, error) {
	tasks := job.GroupNamed(group).GetTasks()
	if task == "" && len(tasks) == 1 {
		return tasks[0].GetName(), nil
	}
	if task == "" {
		return "", problem.New(problem.Invalid, "-task", "the group %q has %d tasks", group, len(tasks)).WithRemedy("name one")
	}
	return task, nil
}

// runClone makes images of disks and runs a new job that begins with them. of gives the
// job, group and task that the disks are of; a backup knows its own.
func (a *app) runClone(ctx context.Context, c *client.Client, from *berthv1.CaptureImagesRequest, name string, of func(*berthv1.Backup) (*berthv1.Job, string, string), o *output, w *watchFlags) error {
	if taken, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name}); err == nil && !taken.GetStopped() {
		return problem.New(problem.Conflict, "JOB", "there is a job %q already", name).WithRemedy("use another name")
	} else if err != nil && !problem.Is(err, problem.NotFound) {
		return err
	}
	from.Name = "clone-" + strings.ToLower(name)
	f := a.newCopying(o)
	if err := f.follow(c.Backups.CaptureImages(ctx, from)); err != nil {
		return err
	}
	job, group, task := of(f.backup)
	clone := job.MachineClone(name, group, task, f.images)
	if clone == nil {
		return problem.New(problem.NotFound, "-task", "the job %q has no task %q", job.GetName(), task)
	}
	clone.Namespace = c.Namespace()
	r, err := c.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: clone})
	if err != nil {
		return err
	}
	if o.forPrograms() {
		return a.show(o, r, nil)
	}
	a.warn(r.GetWarnings())
	return a.follow(ctx, clone, r, w)
}
