package nvidia

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/device/devicetest"
	"github.com/berthd/berth/drivers"
)

// testShares runs two tasks of one allocation, each with 20480 MiB of GPU 6.
func testShares(t *testing.T, h *devicetest.Host, p *Provider) {
	ctx, m := t.Context(), h.Manager(p)
	listed := func() []string { files, _ := filepath.Glob(h.Root + "/control/listed*"); return files }
	whole := h.Task("whole", "exec", "gpu", address(5))
	_, err := m.Setup(ctx, whole)
	contains(t, err, "<nil>")
	defer m.Teardown(ctx, &whole.Alloc)
	if p.Measure(ctx, m); len(listed()) > 0 {
		t.Errorf("processes were listed without a share: %v", listed())
	}

	woken := map[*hook.Task]bool{}
	var tasks []*hook.Task
	for _, name := range []string{"t", "t2"} {
		task := h.Task("shared", "container", "gpu", address(6))
		task.Resolved.ID, task.Resolved.Name, task.Resolved.Grant.Devices[0].ShareMilli = "shared/"+name, name, 250
		task.Resolved.Namespace = "ml"
		task.Driver.Name, task.Wake, task.Event = "container", func() { woken[task] = true }, func(string, string) {}
		tasks = append(tasks, task)
	}
	defer func() { m.Teardown(ctx, &tasks[0].Alloc) }()
	for pid, group := range map[int]string{
		1: "0::/berth/shared.t", 2: "0::/berth/shared.t/nested", 3: "5:cpu:/\n4:memory:/berth/shared.t2", 4: "0::/system.slice/nvidia-mps.service",
		5: "0::/berth/shared.t.%2Bdebug-A", 6: "0::/berth/shared.t%2Ex", 7: "0::/berth/shared.t2/berth/shared.t",
	} {
		h.File(fmt.Sprintf("proc/%d/cgroup", pid), group+"\n")
	}
	// killed starts the tasks, measures once for each element, and returns the reasons to kill them.
	killed := func(samples ...map[string]string) (reasons string) {
		for _, task := range tasks {
			_, err := m.Setup(ctx, task)
			contains(t, err, "<nil>")
		}
		clear(woken)
		for _, files := range samples {
			for _, name := range []string{"process6", "graphics6", "mps6", "noprocesses6", "crash"} {
				h.File("control/"+name, files[name])
			}
			p.Measure(ctx, m)
		}
		for _, task := range tasks {
			if out, _ := m.Refresh(ctx, task, nil); out.Kill != "" && woken[task] {
				reasons += task.Resolved.Name + ": " + out.Kill
			}
		}
		return reasons
	}
	type files = map[string]string
	over := files{"process6": "1 15000\n2 15000\n3 20000"}
	for name, tc := range map[string]struct {
		samples []files
		want    string
	}{
		"the sum of a task's processes": {[]files{over, over}, "t: GPU share exceeded: the task used 30000 MiB of GPU fade:06:00.0, and its share is 20480 MiB"},
		"a debug container":             {[]files{{"process6": "1 15000\n5 15000"}, {"process6": "1 15000\n5 15000"}}, "t: GPU share exceeded: the task used 30000 MiB"},
		"a task with a dot in its name": {[]files{{"process6": "6 30000"}, {"process6": "6 30000"}}, ""},
		"a cgroup named as a neighbour": {[]files{{"process6": "7 30000"}, {"process6": "7 30000"}}, "t2: GPU share exceeded"},
		"one sample":                    {[]files{over}, ""},
		"a recovery":                    {[]files{over, {}, over}, ""},
		"an unsupported query":          {[]files{over, {"process6": "1 30000", "noprocesses6": "1"}}, ""},
		"a crash of NVML":               {[]files{over, {"process6": "1 30000", "crash": "1"}, over}, ""},
		"the CUDA context":              {[]files{{"process6": "1 20992"}, {"process6": "1 20992"}}, ""},
		"unknown memory":                {[]files{{"process6": "1"}, {"process6": "1"}}, ""},
		"foreign and exited processes":  {[]files{{"process6": "4 50000\n9 50000"}, {"process6": "4 50000\n9 50000"}}, ""},
		"a process in two lists":        {[]files{{"process6": "1 15000", "graphics6": "1 15000"}, {"process6": "1 15000", "mps6": "1 15000"}}, ""},
		"graphics and MPS clients":      {[]files{{"graphics6": "3 30000"}, {"mps6": "3 30000"}}, "t2: GPU share exceeded"},
	} {
		if got := killed(tc.samples...); !strings.HasPrefix(got, tc.want) || (got == "") != (tc.want == "") || strings.Count(got, "exceeded") > 1 {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
	contains(t, listed(), "listed6]")

	m = h.Manager(p) // an agent restart
	for _, task := range tasks {
		m.Recover(ctx, task)
	}
	contains(t, m.Shared(), address(6))

	setup := func(task *hook.Task) hook.Result {
		r, err := m.Setup(ctx, task)
		contains(t, err, "<nil>")
		return r
	}
	if env := fmt.Sprint(setup(tasks[0]).Env); strings.Contains(env, "MPS") {
		t.Errorf("without MPS: %s", env)
	}
	h.File(mpsControl, "#!/bin/sh\nread -r line\necho \"$line\" >>\"$CUDA_MPS_PIPE_DIRECTORY/log\"\n[ \"$line\" != get_server_list ] || echo 4\n")
	contains(t, os.Chmod(filepath.Join(h.Root, mpsControl), 0o755), "<nil>")
	contains(t, setup(tasks[0]).Env, "CUDA_MPS_ACTIVE_THREAD_PERCENTAGE:25 CUDA_MPS_PINNED_DEVICE_MEM_LIMIT:GPU-6=20480M NVIDIA")
	const mpsPipes, mpsShm = mpsDaemons + "/ml/pipe", mpsDaemons + "/ml/shm"
	h.File(mpsPipes+"/control", "")
	h.File(mpsShm+"/x", "")
	tasks[1].Resolved.Namespace = "other"
	if r := fmt.Sprint(setup(tasks[1])); strings.Contains(r, "nvidia-mps") {
		t.Errorf("a task uses the daemon of another namespace: %s", r)
	}
	r := setup(tasks[0])
	contains(t, r.Env, "CUDA_MPS_PIPE_DIRECTORY:/tmp/nvidia-mps")
	contains(t, r.DefaultEnv, "CUDA_VISIBLE_DEVICES:GPU-6")
	contains(t, r.Mounts, fmt.Sprint(drivers.Mount{Source: h.Root + mpsShm, Destination: "/dev/shm"}))
	if r := fmt.Sprint(setup(whole)); strings.Contains(strings.ToLower(r), "mps") {
		t.Errorf("a whole GPU uses MPS: %s", r)
	}
	clients := files{"process6": "2 15000\n4 30", "mps6": "1 15000\n3 100"}
	contains(t, killed(clients, clients), "t: GPU share exceeded")
	if log, _ := os.ReadFile(h.Root + mpsPipes + "/log"); string(log) != "get_server_list\nterminate_client 4 1\n" {
		t.Errorf("MPS commands: %q", log)
	}

	// An upgrade from an agent whose shares were advisory.
	claims, _ := filepath.Glob(h.Root + "/claims/shared-*.json")
	for _, file := range claims {
		data, _ := os.ReadFile(file)
		os.WriteFile(file, bytes.Replace(data, []byte(`"enforced":true,`), nil, 1), 0o600)
	}
	m = h.Manager(p)
	for _, task := range tasks {
		m.Recover(ctx, task)
	}
	if got := killed(over, over); got != "" {
		t.Errorf("after an upgrade: %s", got)
	}
	m.Teardown(ctx, &tasks[0].Alloc)
	contains(t, killed(over, over), "t: GPU share exceeded")

	for _, path := range []string{mpsControl, "control/process6", "control/mps6"} {
		os.Remove(filepath.Join(h.Root, path))
	}
}
