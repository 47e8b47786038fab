package command

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// copyTracker consumes a stream of copy frames and displays its progress.
type copyTracker struct {
	progress *ui.Progress // nil for machine-readable output
	images   []*berthv1.CapturedImage
	backup   *berthv1.Backup
	staged   *berthv1.RetainedDisk
	created  *berthv1.CreatedVM
	file     *client.CopyWriter // nil unless the stream carries a file
	// listSteps prints the steps that have no size, of which step is the last.
	listSteps bool
	step      string
}

func (a *app) newCopyTracker(o *cli.Output) *copyTracker {
	c := &copyTracker{}
	if o == nil || !o.Structured() {
		c.progress = a.NewProgress()
	}
	return c
}

func (c *copyTracker) follow(stream grpc.ServerStreamingClient[berthv1.CopyFrame], err error) error {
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
		case f.GetStaged() != nil:
			c.staged = f.GetStaged()
		case f.GetCreated() != nil:
			c.created = f.GetCreated()
		case f.GetChunk() != nil && c.file != nil:
			if err := c.file.Take(f.GetChunk()); err != nil {
				return err
			}
			c.show("downloading", c.file.Done, c.file.Size)
		}
		return nil
	})
}

// show displays progress for copies of at least 8 MiB.
func (c *copyTracker) show(step string, done, total uint64) {
	if c.progress != nil && c.listSteps && done+total == 0 && step != c.step {
		c.step = step
		c.progress.Printf("  %s", ui.OneLine(step))
	}
	if c.progress != nil && max(done, total) >= 8<<20 {
		c.progress.Update([]ui.Stage{{Label: step, Done: int(done >> 20), Total: int(max(done, total) >> 20), Detail: "MiB"}})
	}
}

// registerCopyFlags adds the flags that select which state of the disks is copied.
func registerCopyFlags(cmd *cobra.Command, req *berthv1.ExportAllocRequest) {
	registerTask(cmd, &req.Task, "the only task")
	cmd.Flags().StringVar(&req.Snapshot, "snapshot", "", "copy the disks as they were at this `snapshot`")
	cmd.Flags().BoolVar(&req.Consistent, "consistent", false, "freeze the guest's file systems through the guest agent during the capture")
}

func (a *app) allocExport() *cobra.Command {
	var o cli.Output
	var image string
	var private bool
	req := &berthv1.ExportAllocRequest{}
	cmd := a.Leaf("export ALLOC [FILE]", "Export a VM's disk to a file or to a cluster image",
		"Takes a point-in-time copy while the VM keeps running. The format is set by -format or by the extension of FILE (.qcow2, .raw, .img or .ova). If FILE is -, the export is written to standard output. "+
			"An OVA contains all disks, the UEFI variables and the TPM state, for use with other hypervisors. With -image, the disks become cluster images that jobs can reference. "+imageOwnerHelp,
		func(ctx context.Context, args []string) error {
			c, err := a.API()
			if err != nil {
				return err
			}
			req.AllocId = args[0]
			if req.GetDisk() == "" {
				a.warnOmittedVolumes(ctx, c, args[0], "export", omitsVolumes(ctx, c, req, exportFormat(req.GetFormat(), args[len(args)-1]) == "ova" || image != ""))
			}
			switch {
			case image != "" && (len(args) > 1 || req.GetFormat() != "" || req.GetDisk() != ""):
				return problem.New(problem.Invalid, "-image", "the flag exports all disks to the cluster, not to a file").WithRemedy("omit FILE, -format and -disk")
			case image == "" && private:
				return problem.New(problem.Invalid, "-private", "the flag applies only with -image")
			case image != "":
				req.Detached = true
				a.warnOmittedSnapshots(ctx, c, req)
				return a.capture(ctx, c, &o, &berthv1.CaptureImagesRequest{Name: image, Private: private, From: &berthv1.CaptureImagesRequest_Alloc{Alloc: req}})
			case len(args) < 2:
				return problem.New(problem.Invalid, "FILE", "missing argument").WithRemedy("specify a file, or an image name with -image")
			}
			req.Format = exportFormat(req.GetFormat(), args[1])
			a.warnOmittedSnapshots(ctx, c, req)
			return a.exportTo(ctx, c, &o, req, args[1])
		})
	registerCopyFlags(cmd, req)
	cmd.Flags().StringVar(&req.Disk, "disk", "", "`name` of the disk; optional if the VM has one writable disk, or only one that is not a volume")
	cmd.Flags().StringVar(&req.Format, "format", "", "file `format`: qcow2, raw or ova (default: from the file extension)")
	cmd.Flags().StringVar(&image, "image", "", "create a cluster image with this `name`; additional disks become <name>-<disk>")
	cmd.Flags().BoolVar(&private, "private", false, privateHelp)
	o.Register(cmd)
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// exportFormat returns the value of -format, or else the format that a file's extension implies.
func exportFormat(flag, file string) string {
	return cmp.Or(flag, map[string]string{".raw": "raw", ".img": "raw", ".ova": "ova"}[strings.ToLower(filepath.Ext(file))], "qcow2")
}

// exportTo writes the export to path atomically and durably.
func (a *app) exportTo(ctx context.Context, c *client.Client, o *cli.Output, req *berthv1.ExportAllocRequest, path string) error {
	if path == "-" {
		if o.Structured() {
			return problem.New(problem.Invalid, "FILE", "standard output cannot take both the export and JSON").WithRemedy("specify a file")
		}
		if a.Term.Out {
			return problem.New(problem.Invalid, "FILE", "refusing to write a disk image to a terminal").WithRemedy("specify a file")
		}
		return a.receiveFile(ctx, c, req, &copyTracker{}, a.Out)
	}
	part, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".part-*")
	if err != nil {
		return problem.New(problem.Invalid, "FILE", "%w", err)
	}
	defer os.Remove(part.Name()) // already renamed on success
	defer part.Close()
	if err := a.receiveFile(ctx, c, req, a.newCopyTracker(o), part); err != nil {
		return err
	}
	info, err := part.Stat()
	if err == nil {
		err = part.Chmod(0o600)
	}
	if err == nil {
		err = part.Sync()
	}
	if err == nil {
		err = atomicfile.Rename(part.Name(), path)
	}
	if err != nil {
		return problem.New(problem.Invalid, "FILE", "%w", err)
	}
	result := &structpb.Struct{Fields: map[string]*structpb.Value{
		"file": structpb.NewStringValue(path), "format": structpb.NewStringValue(req.GetFormat()), "bytes": structpb.NewStringValue(strconv.FormatInt(info.Size(), 10)),
	}}
	return a.Show(o, result, func() error {
		a.Printf("Exported %s to %s (%s, %s).\n", a.named(req.GetAllocId()), path, req.GetFormat(), ui.Bytes(uint64(info.Size())))
		return nil
	})
}

func (a *app) receiveFile(ctx context.Context, c *client.Client, req *berthv1.ExportAllocRequest, f *copyTracker, to io.Writer) error {
	f.file = &client.CopyWriter{To: to}
	if err := f.follow(c.Backups.ExportAlloc(ctx, req)); err != nil {
		return err
	}
	return f.file.Close()
}

// capture stores disks as cluster images.
func (a *app) capture(ctx context.Context, c *client.Client, o *cli.Output, req *berthv1.CaptureImagesRequest) error {
	f := a.newCopyTracker(o)
	if err := f.follow(c.Backups.CaptureImages(ctx, req)); err != nil {
		return err
	}
	return cli.ShowList(a.App, o, f.images, func() error {
		for _, i := range f.images {
			a.Printf("Created image %s from disk %s.\n", i.GetImage().Ref(), i.GetDisk())
			a.noteImageOwner(i.GetImage())
		}
		return nil
	})
}

func (a *app) allocClone() *cobra.Command {
	var w watchFlags
	var o cli.Output
	req := &berthv1.ExportAllocRequest{}
	cmd := a.Leaf("clone ALLOC JOB", "Start a new VM from a copy of another VM's disks",
		"Copies all disks at one instant: volumes within their pools, and other disks as images of the namespace, named clone-JOB. Then creates JOB, with one instance of the VM's group. "+
			"The clone of a vm resource is a vm resource. It gets new addresses and host ports, and a new cloud-init instance-id and hostname.",
		func(ctx context.Context, args []string) error {
			c, err := a.API()
			if err != nil {
				return err
			}
			alloc, job, err := allocAndJob(ctx, c, args[0])
			if err != nil {
				return err
			}
			req.AllocId = alloc.GetId()
			task, err := onlyTask(job, alloc.GetGroup(), req.GetTask())
			if err != nil {
				return err
			}
			if g := job.GroupNamed(alloc.GetGroup()); hasVMVolumes(g) {
				if namespace := alloc.GetNamespace(); namespace != c.Namespace() {
					return problem.New(problem.Invalid, "ALLOC", "the VM has volumes, so its clone must be in its namespace %q", namespace).WithRemedy("add -n %s", namespace)
				}
				q := &berthv1.CloneVMRequest{Namespace: c.Namespace(), Name: alloc.Name(), NewName: args[1], Snapshot: req.GetSnapshot(), Consistent: req.GetConsistent()}
				if slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return t.GetName() != task && t.GetDriver() == "qemu" }) {
					q.Name += "." + task
				}
				stream, err := c.VMs.CloneVM(ctx, q)
				return a.followNewVM(ctx, c, w.forVM(&o), stream, err)
			}
			from := &berthv1.CaptureImagesRequest{From: &berthv1.CaptureImagesRequest_Alloc{Alloc: req}, Description: "disks of " + alloc.Name()}
			return a.runClone(ctx, c, from, args[1], func(*berthv1.Backup) (*berthv1.Job, string, string) { return job, alloc.GetGroup(), task }, &o, &w)
		})
	registerCopyFlags(cmd, req)
	w.register(cmd)
	o.Register(cmd)
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// hasVMVolumes reports whether a group's VMs have volumes. Only the servers can clone those.
func hasVMVolumes(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return len(t.VMVolumes()) > 0 })
}

// forVM returns the flags with which a command waits for a VM that the servers have created.
func (w *watchFlags) forVM(o *cli.Output) *vmWaitFlags {
	return &vmWaitFlags{Output: *o, detach: w.detach, wait: cmp.Or(w.wait, defaultVMWait)}
}

func onlyTask(job *berthv1.Job, group, task string) (string, error) {
	tasks := job.GroupNamed(group).GetTasks()
	if task == "" && len(tasks) == 1 {
		return tasks[0].GetName(), nil
	}
	if task == "" {
		return "", problem.New(problem.Invalid, "-task", "group %q has %d tasks", group, len(tasks)).WithRemedy("specify one")
	}
	return task, nil
}

// runClone captures disks as images and runs a new job that boots from them. source returns the
// job, group and task that the disks belong to. Its argument is the captured backup, if any.
func (a *app) runClone(ctx context.Context, c *client.Client, from *berthv1.CaptureImagesRequest, name string, source func(*berthv1.Backup) (*berthv1.Job, string, string), o *cli.Output, w *watchFlags) error {
	if err := checkCloneName(ctx, c, name); err != nil {
		return err
	}
	from.ForClone(c.Namespace(), name)
	f, registered := a.newCopyTracker(o), false
	defer func() {
		if !registered {
			berthv1.DiscardImages(ctx, c.Images, f.images)
		}
	}()
	if err := f.follow(c.Backups.CaptureImages(ctx, from)); err != nil {
		return err
	}
	job, group, task := source(f.backup)
	clone := job.MachineClone(name, group, task, f.images)
	if clone == nil {
		return problem.New(problem.NotFound, "-task", "job %q has no task %q", job.GetName(), task)
	}
	clone.Namespace = c.Namespace()
	if hasVMVolumes(clone.GetGroups()[0]) { // an older agent lists a backup without its job
		return problem.New(problem.Unsupported, "-job", "the VM has volumes, which the backup does not include").WithRemedy("restore them as volumes, and run a job that uses them")
	}
	if err := checkNoSharedDisks(ctx, c, clone); err != nil {
		return err
	}
	r, err := c.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: clone})
	if err != nil {
		return err
	}
	registered = true
	if len(f.images) > 0 && f.images[0].GetImage().GetNamespace() == "" {
		r.Warnings = append(r.Warnings, "every namespace can read the image "+from.GetName()+", because the servers are below feature level 4")
	}
	if o.Structured() {
		return a.Show(o, r, nil)
	}
	a.Warn(r.GetWarnings())
	return a.follow(ctx, clone, r, w)
}
