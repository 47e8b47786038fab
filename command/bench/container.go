package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Container compares the container driver with ctr on the same private containerd.
type Container struct {
	// Archive is an OCI archive of an image that contains sleep.
	Archive string
	// Starts is the number of timed starts, for Berth and for ctr each. Idle is the number of
	// containers that are left running to measure memory.
	Starts, Idle int
	// Dir, Timeout and Progress are as in Agent.
	Dir      string
	Timeout  time.Duration
	Progress io.Writer
}

// ContainerResult holds the measurements of Container.
type ContainerResult struct {
	// SubmitToRunning and CtrRun are medians in milliseconds.
	SubmitToRunning float64 `json:"submit_to_running_ms"`
	CtrRun          float64 `json:"ctr_run_ms"`
	// AgentBytes is the growth of the agent's private memory per idle container.
	AgentBytes uint64 `json:"agent_bytes_per_container"`
}

func (r *ContainerResult) String() string {
	return fmt.Sprintf("submit to running, median   %.0f ms\nctr run --detach, median    %.0f ms\nratio                       %.2f\nagent memory per container  %d KB\n",
		r.SubmitToRunning, r.CtrRun, r.SubmitToRunning/r.CtrRun, r.AgentBytes/1000)
}

// Run runs the benchmark and stops everything that it started.
func (c Container) Run(ctx context.Context) (_ *ContainerResult, err error) {
	if c.Archive == "" || c.Starts < 1 || c.Idle < 1 {
		return nil, problem.New(problem.Invalid, "", "bench container needs -archive, and positive -starts and -idle")
	}
	if c.Archive, err = filepath.Abs(c.Archive); err != nil {
		return nil, err
	}
	config := filepath.Join(c.Dir, "config")
	allow := fmt.Appendf(nil, "agent {\n  container { image_dirs = [%q] }\n}\n", c.Archive)
	if err := errors.Join(os.Mkdir(config, 0o755), os.WriteFile(filepath.Join(config, "images.hcl"), allow, 0o644)); err != nil {
		return nil, err
	}
	r := &ContainerResult{}
	return r, onHost(ctx, c.Dir, c.Timeout, c.Progress, func(h *host) error {
		if err := h.checkCapacity(c.job("idle", c.Idle)); err != nil {
			return err
		}
		if err := h.runJob(c.job("warm-up", 1)); err != nil {
			return err
		}
		if err := c.measureStarts(h, r); err != nil {
			return err
		}
		return c.measureMemory(h, r)
	})
}

func (c Container) job(name string, count int) *berthv1.Job {
	j := job(name, count)
	t := j.Groups[0].Tasks[0]
	t.Driver, t.KillSignal = "container", "SIGKILL" // sleep ignores SIGTERM as PID 1
	t.Config.Fields["image"] = structpb.NewStringValue("oci-archive:" + c.Archive)
	return j
}

// measureStarts alternates between ctr and Berth, so that both run under the same load.
func (c Container) measureStarts(h *host, r *ContainerResult) error {
	logf(c.Progress, "starting %d containers with Berth and with ctr", c.Starts)
	image, err := h.ctr("images", "list", "--quiet")
	if err != nil {
		return err
	}
	var berthTimes, ctrTimes []float64
	for i := range c.Starts {
		if err := h.stopJobs(h.ctx); err != nil {
			return err
		}
		id := fmt.Sprintf("bench-%d-%d", os.Getpid(), i)
		began := time.Now()
		_, runErr := h.ctr("run", "--detach", "--null-io", "--net-host", "--seccomp", "--cgroup", "/"+id, image, id, "sleep", "1000000")
		ctrTimes = append(ctrTimes, time.Since(began).Seconds()*1000)
		_, taskErr := h.ctr("tasks", "delete", "--force", id)
		_, err := h.ctr("containers", "delete", id)
		if err := errors.Join(runErr, taskErr, err); err != nil {
			return err
		}
		began = time.Now()
		if err := h.runJob(c.job(id, 1)); err != nil {
			return err
		}
		berthTimes = append(berthTimes, time.Since(began).Seconds()*1000)
	}
	slices.Sort(berthTimes)
	slices.Sort(ctrTimes)
	r.SubmitToRunning, r.CtrRun = berthTimes[c.Starts/2], ctrTimes[c.Starts/2]
	return h.stopJobs(h.ctx)
}

func (c Container) measureMemory(h *host, r *ContainerResult) error {
	logf(c.Progress, "starting %d idle containers", c.Idle)
	before, err := memoryOf(h.agent.pid())
	if err != nil {
		return err
	}
	if err := h.runJob(c.job("idle", c.Idle)); err != nil {
		return err
	}
	if err := h.sleep(5 * time.Second); err != nil {
		return err
	}
	after, err := memoryOf(h.agent.pid())
	if err != nil {
		return err
	}
	r.AgentBytes = (after.private - min(before.private, after.private)) / uint64(c.Idle)
	return h.stopJobs(h.ctx)
}

// ctr runs containerd's client against the agent's private containerd.
func (h *host) ctr(args ...string) (string, error) {
	socket := container.PrivateSocket(filepath.Join(h.agentDir(), "containerd"))
	out, err := exec.Command("ctr", append([]string{"--address", socket, "--namespace", "berth"}, args...)...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("ctr %s: %w: %s", args[0], err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}
