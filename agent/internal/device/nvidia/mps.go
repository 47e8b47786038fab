package nvidia

import (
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
	"github.com/berthd/berth/scheduler/topology"
)

const (
	mpsControl = "usr/bin/nvidia-cuda-mps-control"
	// mpsDaemons has a directory for each namespace with a daemon. The clients of one daemon are not isolated from
	// each other. NVIDIA's default directory is not used, because any user can create it in /tmp.
	mpsDaemons = "/run/nvidia-mps"
	// mpsTimeout limits the commands for one task. terminate_client is known to hang.
	mpsTimeout = 10 * time.Second
)

// mpsDirs returns the directory with the sockets of a namespace's daemon, and that daemon's /dev/shm.
func (p *Provider) mpsDirs(namespace string) (pipes, shm string) {
	dir := filepath.Join(p.cfg.DriverRoot, mpsDaemons, namespace)
	return filepath.Join(dir, "pipe"), filepath.Join(dir, "shm")
}

// addMPS sets the MPS limits of a task that shares all its GPUs. It connects the task to its namespace's
// daemon if one runs, and reports whether it has.
func (p *Provider) addMPS(edits *cdi.ContainerEdits, namespace string, gpus []*device.Grant) bool {
	whole := func(g *device.Grant) bool { return g.ShareMilli == 0 || g.ShareMilli >= topology.WholeDevice }
	if slices.ContainsFunc(gpus, whole) || !exists(filepath.Join(p.cfg.DriverRoot, mpsControl)) {
		return false
	}
	var limits []string
	var largest uint32
	for _, g := range gpus {
		if budget := g.ShareMiB(g.ShareMilli); budget > 0 { // GPUs with unified memory report no size
			limits = append(limits, fmt.Sprintf("%s=%dM", g.GetAttributes()["uuid"], budget))
		}
		largest = max(largest, g.ShareMilli) // MPS has one percentage for all GPUs of a process
	}
	edits.Env = append(edits.Env, fmt.Sprintf("CUDA_MPS_ACTIVE_THREAD_PERCENTAGE=%d", (largest+9)/10))
	if len(limits) > 0 {
		edits.Env = append(edits.Env, "CUDA_MPS_PINNED_DEVICE_MEM_LIMIT="+strings.Join(limits, ","))
	}
	pipes, shm := p.mpsDirs(namespace)
	if !exists(filepath.Join(pipes, "control")) || !exists(shm) {
		return false
	}
	// Sockets work through a read-only mount, and a task cannot replace them.
	edits.Mounts = append(edits.Mounts, &cdi.Mount{HostPath: pipes, ContainerPath: "/tmp/nvidia-mps", Options: []string{"ro"}}, &cdi.Mount{HostPath: shm, ContainerPath: "/dev/shm"})
	edits.Env = append(edits.Env, "CUDA_MPS_PIPE_DIRECTORY=/tmp/nvidia-mps")
	return true
}

// Detach implements device.Detacher. A client that is killed with work in flight can break its MPS server
// for all other clients, so the server ends that work first.
func (p *Provider) Detach(ctx context.Context, namespace, id string, pids []int) error {
	gpu, _ := p.find(id)
	clients := slices.DeleteFunc(slices.Clone(pids), func(pid int) bool {
		return !slices.ContainsFunc(gpu.Processes, func(p gpuwire.Process) bool { return p.PID == pid && p.MPS })
	})
	pipes, _ := p.mpsDirs(namespace)
	if len(clients) == 0 || !exists(filepath.Join(pipes, "control")) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, mpsTimeout)
	defer cancel()
	servers, err := p.controlMPS(ctx, pipes, "get_server_list")
	for _, server := range strings.Fields(servers) {
		if _, invalid := strconv.Atoi(server); invalid != nil {
			continue
		}
		for _, pid := range clients {
			_, failed := p.controlMPS(ctx, pipes, fmt.Sprintf("terminate_client %s %d", server, pid))
			err = errors.Join(err, failed)
		}
	}
	return err
}

func (p *Provider) controlMPS(ctx context.Context, pipes, command string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(p.cfg.DriverRoot, mpsControl))
	cmd.Env = append(os.Environ(), "CUDA_MPS_PIPE_DIRECTORY="+pipes)
	cmd.Stdin, cmd.WaitDelay = strings.NewReader(command+"\n"), time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("the MPS command %s failed: %w", command, err)
	}
	return string(out), nil
}
