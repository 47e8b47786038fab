package qemu

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// prepared lists the files that Prepare created, in config order.
type prepared struct {
	// For is the hash of the config that the files were created for (configHash).
	For    string         `json:"for"`
	Disks  []preparedDisk `json:"disks,omitempty"`
	Cdroms []string       `json:"cdroms,omitempty"` // paths; empty for an empty drive
	// Kernel, Initrd and Seed are paths; empty if unused.
	Kernel   string           `json:"kernel,omitempty"`
	Initrd   string           `json:"initrd,omitempty"`
	Seed     string           `json:"seed,omitempty"`
	Firmware machine.Firmware `json:"firmware"`
}

type preparedDisk struct {
	Name     string          `json:"name"`
	Path     string          `json:"path"`
	Format   string          `json:"format"`
	Base     []machine.Layer `json:"base,omitempty"`
	Buffered bool            `json:"buffered,omitempty"`
	// Volume describes a disk in a pool, for as long as it is attached after it has left the task.
	Volume *machine.Volume `json:"volume,omitempty"`
}

// disksOf returns a config's disks, starting with "root" if there is an image.
func disksOf(c *berthv1.QemuConfig) ([]*berthv1.QemuDisk, error) {
	disks := slices.Clone(c.GetDisks())
	root := slices.IndexFunc(disks, func(d *berthv1.QemuDisk) bool { return d.GetName() == "root" })
	if root < 0 && c.GetImage() == "" {
		return disks, nil
	}
	r := &berthv1.QemuDisk{}
	if root >= 0 {
		r = disks[root]
		disks = slices.Delete(disks, root, root+1)
	} else if err := config.Decode(nil, r); err != nil && !problem.Is(err, problem.Invalid) {
		return nil, err // an Invalid error: the disk has no name yet
	}
	r.Name = "root"
	r.Bus, r.Format, r.Cache = cmp.Or(r.GetBus(), "virtio"), cmp.Or(r.GetFormat(), "qcow2"), cmp.Or(r.GetCache(), "none")
	r.Preallocation = cmp.Or(r.GetPreallocation(), "off")
	if r.GetImage() == "" {
		r.Image, r.Checksum = c.GetImage(), cmp.Or(r.GetChecksum(), c.GetChecksum())
		r.Signature = cmp.Or(r.GetSignature(), c.GetSignature())
	}
	return append([]*berthv1.QemuDisk{r}, disks...), nil
}

// localDir returns the directory of a VM's own files. They are in the allocation's guarded directory if it has
// one. Otherwise they are created in its persistent directory if it has one, or else in the task's, and existing
// files are used where they are.
func localDir(t *drivers.Task) string {
	data := filepath.Join(t.Dirs.Shared, "data")
	if persist.IsGuarded(data) { // tasks control data
		return persist.DiskDir(persist.GuardedDir(data), t.Name)
	}
	persistentDir, taskDir := persist.DiskDir(data, t.Name), persist.TaskDiskDir(t.Dirs.Task)
	if exists(persistentDir) || exists(data) && !exists(taskDir) {
		return persistentDir
	}
	return taskDir
}

func makeLocalDir(t *drivers.Task) error {
	if err := persist.MkdirAll(localDir(t), 0o700); err != nil {
		return unavailable("creating the VM's directory", err)
	}
	return nil
}

// preparer creates one VM's files.
type preparer struct {
	d     *Driver
	t     *drivers.Task
	c     *berthv1.QemuConfig
	store *image.Store
	// dir holds files that are recreated on each host. home holds the VM's persistent files.
	dir, home string
	// migrating means that the VM still runs on another host, which holds the lease on the shared
	// disks; those already exist and are not touched.
	migrating bool
	// fill allows writing images to blank volumes. Only Prepare sets it, because Volume.Blank is
	// outdated once the VM has started.
	fill       bool
	progress   func(string)
	vmIdentity *identity
	result     prepared
}

func (d *Driver) newPreparer(t *drivers.Task, c *berthv1.QemuConfig, progress func(string)) *preparer {
	if progress == nil {
		progress = func(string) {}
	}
	return &preparer{d: d, t: t, c: c, dir: localDir(t), home: homeDir(t), progress: progress, result: prepared{For: configHash(c)}}
}

// Prepare implements drivers.Driver. It fetches images and creates the disks, the cloud-init seed
// and the UEFI variables. Existing files are kept.
func (d *Driver) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	c, err := decode(t)
	if err != nil {
		return err
	}
	p := d.newPreparer(t, c, progress)
	p.fill = !stateDir(t.Dirs.State).alive()
	_, err = p.run(ctx)
	return err
}

// run creates a VM's files.
func (p *preparer) run(ctx context.Context) (_ *prepared, err error) {
	if err := p.check(ctx); err != nil {
		return nil, err
	}
	if err := p.open(); err != nil {
		return nil, err
	}
	if p.migrating || stateDir(p.t.Dirs.State).alive() { // a running VM already holds the lease
		err = p.createFiles(ctx)
	} else {
		err = withLease(ctx, p.t, p.progress, func(ctx context.Context) error {
			return withState(ctx, p.t, func() error {
				// An interrupted restore can change the identity and the disks' sizes.
				if err := restoreFromIndex(ctx, p.t); err != nil {
					return err
				}
				return p.createFiles(ctx)
			})
		})
		p.d.releaseLease(p.t)
	}
	if err != nil {
		return nil, err
	}
	return &p.result, stateDir(p.t.Dirs.State).write(preparedFile, &p.result)
}

func (p *preparer) createFiles(ctx context.Context) error {
	for _, step := range []func(context.Context) error{p.prepareHardware, p.prepareIdentity, p.prepareDisks, p.prepareCdroms, p.prepareKernel, p.prepareSeed, p.prepareFirmware} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// prepareIdentity determines the VM's identity and stores it next to the disks, for the next allocation.
func (p *preparer) prepareIdentity(context.Context) (err error) {
	if p.vmIdentity, err = identityOf(p.t); err != nil || p.migrating || exists(filepath.Join(p.home, identityFile)) {
		return err
	}
	return stateDir(p.home).write(identityFile, &identity{ID: p.vmIdentity.ID, Lineage: p.vmIdentity.Lineage})
}

// configHash identifies a config.
func configHash(c *berthv1.QemuConfig) string {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(c)
	if err != nil {
		return err.Error() // unreachable for a decoded config
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}

func (p *preparer) open() (err error) {
	if p.store, err = p.d.store(); err != nil {
		return unavailable("opening the image store", err)
	}
	if err := makeLocalDir(p.t); err != nil {
		return err
	}
	return image.CheckReferences(p.dir) // earlier releases let other tasks write there
}

// check builds the VM's definition, to reject an invalid config before any download.
func (p *preparer) check(ctx context.Context) error {
	disks, err := disksOf(p.c)
	if err != nil {
		return err
	}
	result := prepared{Firmware: machine.Firmware{Code: "code", Vars: "vars", Format: "raw"}}
	for _, d := range disks {
		result.Disks = append(result.Disks, preparedDisk{Path: "disk", Format: d.GetFormat()})
	}
	for range p.c.GetCdroms() {
		result.Cdroms = append(result.Cdroms, "cdrom")
	}
	if p.c.GetKernel() != "" {
		result.Kernel = "kernel"
	}
	if p.c.GetInitrd() != "" {
		result.Initrd = "initrd"
	}
	if p.c.GetCloudInit() != nil {
		result.Seed = "seed"
	}
	in, err := p.d.input(ctx, p.t, p.c, &result)
	if err == nil && !p.t.Stopped && p.c.GetMachineVersion() != "" { // an unknown version must not be stored
		in.Hardware = in.Hardware.With(p.c, &in.Host, nil)
	}
	if err != nil {
		return err
	}
	_, err = machine.Build(*in)
	return err
}

func (p *preparer) ensure(ctx context.Context, field string, src image.Source) (*image.Base, func(), error) {
	src.Dir, src.Peers, src.Namespace, src.NamespaceID, src.ByTenant = p.t.Dirs.Task, p.t.Peers, p.t.Namespace, p.t.NamespaceID, p.t.ByTenant
	base, release, err := p.store.Ensure(ctx, src, p.progress)
	if err != nil && ctx.Err() == nil {
		if prob := problem.From(err); prob.Field == "" || !strings.HasPrefix(prob.Field, "config.") {
			// The store's errors have no field, or one that is relative to the source.
			named := *prob
			named.Field = "config." + field
			return nil, nil, &named
		}
	}
	return base, release, err
}

// link makes an image readable in the VM's directory. It returns "" if src is empty.
func (p *preparer) link(ctx context.Context, field string, src image.Source, file string) (string, error) {
	return p.linkAs(ctx, field, src, func(string) string { return file })
}

// linkAs is like link, but derives the file name from the image's digest.
func (p *preparer) linkAs(ctx context.Context, field string, src image.Source, name func(digest string) string) (string, error) {
	if src.Ref == "" {
		return "", nil
	}
	base, release, err := p.ensure(ctx, field, src)
	if err != nil {
		if path := p.lastMedium(src); path != "" && ctx.Err() == nil && !problem.Is(err, problem.Denied) {
			p.progress("using the copy from the last start: " + err.Error())
			return path, nil
		}
		return "", err
	}
	defer release()
	path := filepath.Join(p.dir, name(base.Digest))
	if err := p.store.Link(ctx, base, path); err != nil {
		return "", err
	}
	return path, p.recordMedium(src, filepath.Base(path))
}

func (p *preparer) prepareCdroms(ctx context.Context) error {
	for i, c := range p.c.GetCdroms() {
		src := image.Source{Ref: c.GetImage(), Checksum: c.GetChecksum(), Signature: c.GetSignature(), Format: "iso"}
		path, err := p.linkMedium(ctx, fmt.Sprintf("cdrom[%d].image", i), src, c.GetName())
		if err != nil {
			return err
		}
		p.result.Cdroms = append(p.result.Cdroms, path)
	}
	return nil
}

// linkMedium links a CD-ROM image under a content-based name, so that a changed path indicates a
// changed medium.
func (p *preparer) linkMedium(ctx context.Context, field string, src image.Source, drive string) (string, error) {
	return p.linkAs(ctx, field, src, func(digest string) string {
		_, sum, _ := strings.Cut(digest, ":")
		return fmt.Sprintf("%s-%.12s.iso", drive, sum)
	})
}

func (p *preparer) prepareKernel(ctx context.Context) (err error) {
	if p.result.Kernel, err = p.link(ctx, "kernel", image.Source{Ref: p.c.GetKernel(), Format: "file"}, "kernel"); err != nil {
		return err
	}
	p.result.Initrd, err = p.link(ctx, "initrd", image.Source{Ref: p.c.GetInitrd(), Format: "file"}, "initrd")
	return err
}

// prepareFirmware creates the VM's UEFI variable store if it does not exist.
func (p *preparer) prepareFirmware(ctx context.Context) error {
	host := p.d.host.get(ctx)
	choice, err := machine.Choose(withImageFirmware(p.t, p.c), host, p.c.GetKernel() != "")
	if err != nil || !choice.UEFI() {
		return err
	}
	p.result.Firmware = host.Guests[choice.Arch].Firmware[choice.Firmware]
	vars := filepath.Join(p.home, machine.FirmwareVars)
	if !exists(vars) {
		if err := copyFile(p.result.Firmware.Vars, vars); err != nil {
			return unavailable("copying the UEFI variables", err)
		}
	}
	p.result.Firmware.Vars = vars
	return nil
}

// copyFile copies a file atomically.
func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return atomicfile.Write(to, b, 0o600, atomicfile.SyncDir)
}

// supportsDirectIO reports whether a directory's file system supports direct I/O.
func supportsDirectIO(dir string) bool {
	path := filepath.Join(dir, fmt.Sprintf(".direct-%d", time.Now().UnixNano()))
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL|unix.O_DIRECT|unix.O_CLOEXEC, 0o600)
	defer os.Remove(path)
	if err != nil {
		return !errors.Is(err, unix.EINVAL)
	}
	unix.Close(fd)
	return true
}
