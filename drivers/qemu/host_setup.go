package qemu

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/qemu/internal/network"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// setUpHost creates the VM's host resources. It records each change before making it.
func (d *Driver) setUpHost(t *drivers.Task, c *berthv1.QemuConfig, r *record, group *cgroup.Group) error {
	dir := stateDir(t.Dirs.State)
	r.Unmergeable = true
	if err := dir.endHold(); err != nil { // it applied to the memory of an earlier QEMU
		return err
	}
	taps := network.Taps(t, c, r.Machine)
	for _, tap := range taps {
		r.Taps = append(r.Taps, tap.Links()...)
	}
	user, err := d.claimUser(dir)
	if err != nil {
		return err
	}
	r.User = &user
	if r.Bound, err = planBinding(r.Machine.Passthrough); err != nil {
		return err
	}
	if err := dir.write(recordFile, r); err != nil {
		return err
	}
	if err := cmp.Or(hideFiles(localDir(t), homeDir(t)), checkHugepages(t.Grant)); err != nil {
		return err
	}
	if err := group.Make(); err != nil {
		return unavailable("creating the VM's cgroup", err)
	}
	if err := group.Set(d.limits(t, r.Machine)); err != nil {
		return problem.New(problem.Unavailable, "resources", "applying the VM's resource limits: %w", err)
	}
	for _, tap := range taps {
		if err := tap.Create(); err != nil {
			return err
		}
	}
	if err := setVFMACs(r.Bound, r.Machine.VFMACs); err != nil {
		return err
	}
	return bind(r.Bound, user)
}

// limits returns the VM's cgroup limits. There is no pids limit, because guest processes are not
// host processes. The guest's memory comes from the grant.
func (d *Driver) limits(t *drivers.Task, m *machine.Machine) cgroup.Limits {
	r, l := t.Resources, grant.Base(t, false)
	l.PIDs = 0
	var granted, milli uint64
	exclusive := false
	for _, cell := range t.Grant.GetCells() {
		granted, milli = granted+cell.GetMemoryMib(), milli+uint64(cell.GetCpuMilli())
		exclusive = exclusive || cell.GetCpus() != ""
	}
	if milli > 0 && r.GetCpuMilli() > 0 {
		l.CPUMilli = min(l.CPUMilli, milli) // an overcommitted VM weighs only what it has reserved
	}
	if t.BestEffort != nil {
		granted = (&berthv1.Task{Driver: name, Config: t.Config, Resources: r}).ReservedMemoryMiB()
	}
	if extra := t.Grant.GetOvercommittedMib(); extra > 0 {
		granted, l.Mems = granted+extra, "" // the guest may use all its memory, in any NUMA cell
	}
	l.MemoryBytes = max(granted+d.headroomMiB(t, m), r.GetMemoryMaxMib()) << 20
	if exclusive && m.Emulator != "" {
		l.CPUs += "," + m.Emulator
	}
	return grant.AsBestEffort(grant.OnStandby(l, t.Standby), t.BestEffort)
}

// The reservation is an estimate of QEMU's usual needs. The limit only has to stop a QEMU that leaks, so it allows
// for the peaks as well.
const (
	// baseHeadroomMiB covers the buffers of backups, mirrors and migrations.
	baseHeadroomMiB = 1024
	// volumeHeadroomMiB covers a Ceph client, which may have 100 MiB in flight and 32 MiB in its cache.
	volumeHeadroomMiB = 256
	// tableHeadroomRatio is the guest's MiB per MiB of further page tables. A migration splits KVM's large pages,
	// and nesting adds shadow tables.
	tableHeadroomRatio = 64
)

// headroomMiB returns how far a VM's memory limit exceeds its reservation.
func (d *Driver) headroomMiB(t *drivers.Task, m *machine.Machine) uint64 {
	return cmp.Or(d.cfg.MemoryHeadroomMiB, baseHeadroomMiB+volumeHeadroomMiB*uint64(len(t.Volumes))+m.MemoryMiB/tableHeadroomRatio)
}

// checkHugepages fails if fewer hugepages are free than were granted, which means that a process
// outside Berth has taken them.
func checkHugepages(granted *berthv1.TaskGrant) error {
	for _, cell := range granted.GetCells() {
		for _, h := range cell.GetHugepages() {
			path := fmt.Sprintf("/sys/devices/system/node/node%d/hugepages/hugepages-%dkB/free_hugepages", cell.GetCell(), h.GetSizeKib())
			b, err := os.ReadFile(path)
			free, _ := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
			if err != nil || free < h.GetCount() {
				return problem.New(problem.Unavailable, "resources.hugepages", "NUMA cell %d has %d free hugepages of %d KiB, but the VM was granted %d",
					cell.GetCell(), free, h.GetSizeKib(), h.GetCount()).
					WithRemedy("stop the process outside Berth that uses them, or reserve more")
			}
		}
	}
	return nil
}
