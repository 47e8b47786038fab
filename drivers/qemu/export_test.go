package qemu

import (
	"context"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/stage"
)

// StageDir returns the directory that has the mapped mounts of a VM.
func StageDir(t *drivers.Task) string { return stage.Dir(stateDir(t.Dirs.State).key()) }

// AssumeQEMU makes the driver take the host's QEMU for another version.
func (d *Driver) AssumeQEMU(ctx context.Context, version string) {
	d.host.get(ctx)
	d.host.mu.Lock()
	defer d.host.mu.Unlock()
	for path, p := range d.host.programs {
		p.version = version
		d.host.programs[path] = p
	}
	d.host.host = nil
}
