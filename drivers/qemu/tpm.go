package qemu

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// startTPM starts swtpm in the VM's cgroup. swtpm exits when QEMU disconnects.
func (d *Driver) startTPM(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig, group *cgroup.Group) error {
	if !c.GetTpm() {
		return nil
	}
	dir := stateDir(t.Dirs.State)
	state := filepath.Join(homeDir(t), tpmDir)
	if err := os.MkdirAll(state, 0o700); err != nil {
		return unavailable("creating the TPM state directory", err)
	}
	program, err := exec.LookPath("swtpm")
	if err != nil {
		return problem.New(problem.Invalid, "config.tpm", "swtpm is not installed on the node").WithRemedy("%s", distro.Remedy(distro.SWTPM))
	}
	_ = os.Remove(dir.path(machine.TPMSocket)) // left by an earlier swtpm
	p, err := start(dir, group, nil, 0, program, []string{
		"socket", "--tpm2", "--tpmstate", "dir=" + state, "--ctrl", "type=unixio,path=" + machine.TPMSocket, "--terminate",
	})
	if err != nil {
		return unavailable("starting swtpm", err)
	}
	for !exists(dir.path(machine.TPMSocket)) {
		select {
		case <-p.done:
			return explainAppArmor(problem.New(problem.Unavailable, "config.tpm", "swtpm failed to start: %s", cmp.Or(dir.logTail(), p.exitStatus())), dir, state)
		case <-time.After(2 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
