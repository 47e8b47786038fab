package nvidia

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/berthd/berth/agent/internal/device"
	"github.com/berthd/berth/internal/device/gpuwire"
)

// Prepare implements device.Provider.
func (p *Provider) Prepare(ctx context.Context, r *device.Request) (*cdi.ContainerEdits, error) {
	edits := &cdi.ContainerEdits{}
	var uuids, indexes, budgets []string
	var gpus []*device.Grant
	for _, g := range slices.SortedStableFunc(slices.Values(r.Grants), func(a, b *device.Grant) int { return strings.Compare(a.Function, b.Function) }) {
		var err error
		if g.VFIO {
			err = p.bindVFIO(g, edits)
		} else {
			err = p.addGPU(ctx, g, edits)
			uuids, indexes = append(uuids, g.GetAttributes()["uuid"]), append(indexes, strconv.Itoa(len(indexes)))
			gpus, budgets = append(gpus, g), append(budgets, strconv.FormatUint(g.ShareMiB(g.ShareMilli), 10))
		}
		if err != nil {
			return nil, err
		}
	}
	if len(uuids) == 0 {
		return edits, nil
	}
	device.AddDeviceFiles(edits, p.cfg.DriverRoot, "/dev/nvidiactl")
	p.addFile(ctx, edits, "/dev/nvidia-uvm", "-u", "-c=0")
	for _, optional := range []string{"/dev/nvidia-uvm-tools", "/dev/nvidia-modeset"} {
		if exists(filepath.Join(p.cfg.DriverRoot, optional)) {
			device.AddDeviceFiles(edits, p.cfg.DriverRoot, optional)
		}
	}
	if r.RootFS || p.cfg.DriverRoot != "/" {
		p.addDriver(edits, r)
	}
	p.addIMEXChannel(ctx, edits, r)
	// CUDA numbers the GPUs that a process can open, and vLLM and others accept only those numbers.
	// An MPS daemon numbers the GPUs in its own way.
	visible := indexes
	if mps := p.addMPS(edits, r.Namespace, gpus); mps || !r.Confined {
		visible = uuids
	}
	edits.Env = append(edits.Env, "CUDA_VISIBLE_DEVICES="+strings.Join(visible, ","), "CUDA_DEVICE_ORDER=PCI_BUS_ID",
		"NVIDIA_VISIBLE_DEVICES="+strings.Join(uuids, ","), "BERTH_GPU_MEMORY_MIB="+strings.Join(budgets, ","))
	return edits, nil
}

// addIMEXChannel adds the channel through which GPUs share memory across nodes over NVLink. Tasks
// on the same channel can import each other's exported memory, so each namespace has its own.
func (p *Provider) addIMEXChannel(ctx context.Context, edits *cdi.ContainerEdits, r *device.Request) {
	const dir = "/dev/nvidia-caps-imex-channels"
	channel, assigned := p.cfg.IMEXChannels[r.Namespace]
	if len(p.cfg.IMEXChannels) == 0 {
		// Below feature level 5 the servers assign none, and a gang's members on older agents use channel 0.
		channel, assigned = int(*cmp.Or(r.IMEXChannel, new(uint32))), exists(filepath.Join(p.cfg.DriverRoot, dir, "channel0")) // otherwise the host does not use IMEX
	}
	if assigned {
		p.addFile(ctx, edits, fmt.Sprintf("%s/channel%d", dir, channel), "-i", fmt.Sprintf("%d:1", channel))
	}
}

// bindVFIO binds a GPU to vfio-pci.
func (p *Provider) bindVFIO(g *device.Grant, edits *cdi.ContainerEdits) error {
	gpu, ok := p.find(g.GetId())
	if !ok || g.Attached() {
		return g.BindVFIO(edits)
	}
	result, err := p.startBinding(g, gpu, edits)
	if err != nil {
		return err
	}
	return <-result
}

// startBinding stops the helper, because unbinding blocks while any process has the GPU open. It holds
// p.op only until the driver has begun to release the GPU, so that the other GPUs are polled during that wait.
func (p *Provider) startBinding(g *device.Grant, gpu gpuwire.GPU, edits *cdi.ContainerEdits) (<-chan error, error) {
	p.op.Lock()
	defer p.op.Unlock()
	p.helper.stop()
	if pid := openedBy(filepath.Join(p.cfg.DriverRoot, gpuFile(gpu))); pid != "" {
		return nil, device.Unusable("GPU %s cannot be bound to VFIO while process %s has it open", g.GetId(), pid).
			WithRemedy("stop nvidia-persistenced and monitoring daemons, or bind the GPU to vfio-pci at boot")
	}
	result := make(chan error, 1)
	go func() { result <- g.BindVFIO(edits) }()
	for len(result) == 0 && g.Driver() == kernelDriver { // the kernel removes the link before it calls the driver
		time.Sleep(10 * time.Millisecond)
	}
	return result, nil
}

// openedBy returns the ID of a process that has a file open, or "".
func openedBy(file string) string {
	fds, _ := filepath.Glob("/proc/[0-9]*/fd/*")
	for _, fd := range fds {
		if target, _ := os.Readlink(fd); target == file {
			return strings.Split(fd, "/")[2]
		}
	}
	return ""
}

func gpuFile(g gpuwire.GPU) string { return "/dev/nvidia" + strconv.Itoa(g.Minor) }

// addGPU adds the GPU's device file and, for a MIG instance, the two capabilities that grant access to it.
func (p *Provider) addGPU(ctx context.Context, g *device.Grant, edits *cdi.ContainerEdits) error {
	gpu, ok := p.find(g.Function)
	if !ok { // the agent has just restarted
		err := p.Poll(ctx)
		if gpu, ok = p.find(g.Function); !ok {
			return errors.Join(fmt.Errorf("NVML does not report GPU %s", g.Function), err)
		}
	}
	device.AddDeviceFiles(edits, p.cfg.DriverRoot, gpuFile(gpu))
	if g.GetKind() == device.KindGPU && !gpu.MIG {
		return nil
	}
	i := slices.IndexFunc(gpu.Instances, func(i gpuwire.Instance) bool { return i.UUID == g.GetId() })
	if i < 0 {
		return device.Unusable("GPU %s was repartitioned after %s was granted", gpu.Address, g.GetId())
	}
	gi := fmt.Sprintf("/proc/driver/nvidia/capabilities/gpu%d/mig/gi%d", gpu.Minor, gpu.Instances[i].GPUInstance)
	for _, capability := range []string{gi + "/access", fmt.Sprintf("%s/ci%d/access", gi, gpu.Instances[i].ComputeInstance)} {
		var minor int
		text, err := os.ReadFile(filepath.Join(p.cfg.DriverRoot, capability))
		if err == nil {
			_, err = fmt.Sscanf(string(text), "DeviceFileMinor: %d", &minor)
		}
		if err != nil {
			return fmt.Errorf("reading MIG capability %s: %w", capability, err)
		}
		p.addFile(ctx, edits, fmt.Sprintf("/dev/nvidia-caps/nvidia-cap%d", minor), "-f", capability)
	}
	return nil
}

// addFile adds a device file that the driver creates only on demand.
func (p *Provider) addFile(ctx context.Context, edits *cdi.ContainerEdits, path string, modprobeArgs ...string) {
	if p.cfg.DriverRoot == "/" && !exists(path) {
		_ = exec.CommandContext(ctx, "nvidia-modprobe", modprobeArgs...).Run() // a missing file is reported later
	}
	device.AddDeviceFiles(edits, p.cfg.DriverRoot, path)
}
