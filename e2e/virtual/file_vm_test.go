package virtual

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fileVM stands in for the qemu driver. Its tasks are the mock driver's, and its disks are small
// files. TestEveryDiskSettingKeepsData in drivers/qemu covers what only QEMU does.
type fileVM struct {
	*mock.Driver
	// data is the agent's data directory.
	data string
}

func (d fileVM) Info() drivers.Info {
	info := d.Driver.Info()
	info.Name = "qemu"
	return info
}

func (fileVM) Probe(context.Context) (*berthv1.DriverInfo, error) {
	return &berthv1.DriverInfo{Healthy: true, Attributes: map[string]string{
		"accel": "kvm", "guests": "amd64", "machines": "pc,q35", "firmware": "uefi", "tpm": "true",
	}}, nil
}

func (d fileVM) diskDir(id string) string {
	alloc, task, _ := strings.Cut(id, "/")
	return persist.DiskDir(filepath.Join(d.data, "allocs", alloc, "shared/data"), task)
}

func (d fileVM) createDisks(t *drivers.Task) error {
	dir := d.diskDir(t.ID)
	files := map[string]string{persist.IdentityFile: t.ID}
	for _, name := range (&berthv1.Group{Tasks: []*berthv1.Task{{Driver: "qemu", Config: t.Config}}}).DiskNames("") {
		files[name+".raw"] = ""
	}
	err := os.MkdirAll(dir, 0o700)
	for file, content := range files {
		if _, missing := os.Stat(filepath.Join(dir, file)); missing != nil {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600))
		}
	}
	return err
}

func (d fileVM) Prepare(ctx context.Context, t *drivers.Task, progress func(string)) error {
	return errors.Join(d.createDisks(t), d.Driver.Prepare(ctx, withoutConfig(t), progress))
}

func (d fileVM) Start(ctx context.Context, t *drivers.Task) (*drivers.Handle, error) {
	return d.Driver.Start(ctx, withoutConfig(t))
}

func (d fileVM) Update(_ context.Context, t *drivers.Task) error { return d.createDisks(t) }

func withoutConfig(t *drivers.Task) *drivers.Task {
	bare := *t
	bare.Config = nil
	return &bare
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	return errors.Join(err, os.WriteFile(to, b, 0o600))
}

// Copy makes a full copy. The identity is its state file.
func (d fileVM) Copy(_ context.Context, id string, req *drivers.CopyRequest, _ func(uint64, uint64)) (*drivers.Copy, error) {
	result := &drivers.Copy{At: time.Now(), Files: []drivers.DiskFile{{File: persist.IdentityFile, Kind: drivers.FileState}}}
	disks, err := persist.DiskFiles(d.diskDir(id))
	for _, file := range disks {
		result.Files = append(result.Files, drivers.DiskFile{Disk: strings.TrimSuffix(file, ".raw"), File: file})
	}
	for _, f := range result.Files {
		err = errors.Join(err, copyFile(filepath.Join(d.diskDir(id), f.File), filepath.Join(req.Dir, f.File)))
	}
	return result, err
}

func (d fileVM) DiskLineage(_ context.Context, id string) (string, error) {
	identity, err := os.ReadFile(filepath.Join(d.diskDir(id), persist.IdentityFile))
	return string(identity), err
}

func (d fileVM) RestoreDisks(ctx context.Context, id string, files []drivers.DiskLayers) error {
	return d.UnpackDisks(ctx, files, d.diskDir(id))
}

func (fileVM) UnpackDisks(_ context.Context, files []drivers.DiskLayers, dir string) (err error) {
	for _, f := range files {
		err = errors.Join(err, copyFile(f.Files[0], filepath.Join(dir, filepath.Base(f.Files[0]))))
	}
	return err
}
