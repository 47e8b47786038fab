package qemu

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hostCPU is the most capable CPU that a QEMU binary offers with an accelerator.
type hostCPU struct {
	accel string
	cpu   *berthv1.VMCPU
	known []string
}

// addCPU sets the host's CPU, unless QEMU cannot report it. The result is cached with the binary.
func (p *hostProbe) addCPU(ctx context.Context, h *machine.Host) {
	guest, native := h.Guests[h.Arch]
	if !native {
		return
	}
	p.mu.Lock()
	info := p.programs[guest.Binary]
	p.mu.Unlock()
	if info.cpu.accel != h.Accel() {
		var err error
		if info.cpu, err = probeCPU(ctx, guest.Binary, h); err != nil {
			if ctx.Err() == nil {
				p.log.Warn("cannot determine the CPU features of guests; migrations are checked only when they begin", "error", err)
			}
			return
		}
		p.mu.Lock()
		p.programs[guest.Binary] = info
		p.mu.Unlock()
	}
	h.CPU, h.KnownFeatures = info.cpu.cpu, info.cpu.known
}

// probeCPU asks a QEMU whose vCPU never runs. It has a real machine, because the machine decides some features.
func probeCPU(ctx context.Context, binary string, h *machine.Host) (result hostCPU, err error) {
	dir, err := os.MkdirTemp("", "berth-cpu-")
	if err != nil {
		return result, err
	}
	defer os.RemoveAll(dir)
	log, err := os.Create(stateDir(dir).path(errorsFile))
	if err != nil {
		return result, err
	}
	defer log.Close()
	model, board := "max", berthv1.Chipset("", h.Arch)
	if h.KVM {
		model = "host"
	}
	if h.Arch == "arm64" {
		board += ",gic-version=max"
	}
	timeout := qmpTimeout
	if deadline, ok := ctx.Deadline(); ok { // a slow QEMU must not fail the driver's whole probe
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "-no-user-config", "-nodefaults", "-S", "-display", "none", "-m", "16",
		"-machine", board, "-accel", h.Accel(), "-cpu", model, "-qmp", "unix:"+machine.QMPSocket+",server=on,wait=off")
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return result, err
	}
	child := &process{pid: cmd.Process.Pid, done: make(chan struct{}), cmd: cmd}
	go func() {
		_ = cmd.Wait() // it is killed below
		close(child.done)
	}()
	defer func() { cancel(); <-child.done }()
	mon, err := child.monitor(ctx, stateDir(dir))
	if err != nil {
		return result, err
	}
	defer mon.Close()
	result.accel = h.Accel()
	result.cpu, result.known, err = query.CPU(ctx, mon, model)
	return result, err
}

// guestCPU returns the CPU that a VM's guest sees.
func guestCPU(ctx context.Context, mon *qmp.Monitor, m *machine.Machine) (*berthv1.VMCPU, error) {
	cpu, _, err := query.CPU(ctx, mon, m.CPUModel())
	return cpu, err
}

// parseCPUModels returns the models in the output of "-cpu help". An empty line precedes the list of flags.
func parseCPUModels(help string) (models []string) {
	list, _, _ := strings.Cut(help, "\n\n")
	for line := range strings.Lines(list) {
		fields := strings.Fields(strings.TrimPrefix(line, "x86 ")) // older versions have the prefix
		if len(fields) > 0 && fields[0] != "Available" {
			models = append(models, fields[0])
		}
	}
	return models
}

// usableCPUModels returns the models for guests of the host's architecture. QEMU lists "host" even if it cannot use KVM.
func usableCPUModels(h *machine.Host) []string {
	return slices.DeleteFunc(slices.Clone(h.Guests[h.Arch].CPUModels), func(model string) bool { return model == "host" && !h.KVM })
}
