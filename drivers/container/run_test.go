package container

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// inside runs a script in a running container and returns its output on one line.
func inside(t *testing.T, d *Driver, task *drivers.Task, script string) string {
	t.Helper()
	var out strings.Builder
	_, err := d.Exec(t.Context(), task.ID, &drivers.ExecRequest{Command: []string{"sh", "-c", "exec 2>&1; " + script}, Stdout: &out})
	check(t, err)
	return strings.Join(strings.Fields(out.String()), " ")
}

// expect checks that each script's output contains the given text.
func expect(t *testing.T, d *Driver, task *drivers.Task, want map[string]string) {
	t.Helper()
	for script, text := range want {
		if got := inside(t, d, task, script); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", script, got, text)
		}
	}
}

// networkNamespace returns the path of a new network namespace.
func networkNamespace(t *testing.T) string {
	cmd := exec.CommandContext(t.Context(), "sleep", "1000")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	return fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid)
}

func TestOOMScoreIsNotInherited(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	socket, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	check(t, err)
	defer syscall.Close(socket)
	check(t, syscall.Connect(socket, &syscall.SockaddrUnix{Name: n.cfg.Socket}))
	containerd, err := syscall.GetsockoptUcred(socket, syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	check(t, err)
	check(t, os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", containerd.Pid), []byte("777"), 0))
	text, err := os.ReadFile("/proc/self/oom_score_adj")
	check(t, err)
	own, err := strconv.Atoi(strings.TrimSpace(string(text)))
	check(t, err)
	for bestEffort, want := range map[*drivers.BestEffort]string{nil: strconv.Itoa(min(max(own, 0)+1, 1000)), {}: "1000"} {
		task := n.task(t, d, n.shell("sleep 1000"))
		task.BestEffort = bestEffort
		start(t, d, task)
		if got := inside(t, d, task, "cat /proc/1/oom_score_adj /proc/self/oom_score_adj"); got != want+" "+want {
			t.Errorf("best effort %v: the task and a command in it have %q, want %s", bestEffort != nil, got, want)
		}
	}
}

func TestImageDefaults(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	image := block{"image": n.image(t, testimage.Spec{
		Busybox: true,
		Text:    map[string]string{"/etc/passwd": "app:x:70:71::/home/app:/bin/sh\n", "/etc/group": "ssl:x:72:app\n", "/run/app/keep": "kept"},
		Config: testimage.Config{
			Entrypoint: []string{"sh", "-c"}, Cmd: []string{"trap 'exit 3' QUIT; trap 'exit 15' TERM; echo ready; sleep 1000 & wait"},
			User: "app", WorkingDir: "/srv", Env: []string{"A=image", "B=image"}, StopSignal: "3",
		},
	})}
	task := n.task(t, d, image)
	task.Env, task.GIDs = map[string]string{"B": "job", "DIR": task.Dirs.Task + "/x"}, []uint32{44}
	h := start(t, d, task)
	expect(t, d, task, map[string]string{
		"echo $A $B $DIR $HOME $PWD $(id -u) $(id -G) $(cat /run/app/keep)": "image job /local/x /home/app /srv 70 71 44 72 kept",
		"grep -E 'CapEff|CapBnd|NoNewPrivs|Seccomp:' /proc/1/status":        "CapEff: 0000000000000000 CapBnd: 00000000a80405fb NoNewPrivs: 0 Seccomp: 2", // no NET_RAW on the host's network
		"sleep 1000 & echo detached":                                        "detached",
	})
	for signal, code := range map[string]int{"": 3, "SIGTERM": 15} {
		eventually(t, "the traps", func() bool { return output(task, "stdout") != "" })
		restarted := n.driver(t)
		check(t, restarted.Recover(t.Context(), task, h))
		check(t, restarted.Stop(t.Context(), task.ID, signal, deadline))
		if exit := wait(t, restarted, task); exit.Code != code {
			t.Errorf("Stop with signal %q: %+v, want code %d", signal, exit, code)
		}
		task = n.task(t, d, image)
		h = start(t, d, task)
	}
	task = n.task(t, d, image)
	task.User = "stranger"
	if _, err := d.Start(t.Context(), task); !problem.Is(err, problem.Invalid) || problem.From(err).Field != "user" {
		t.Errorf("unknown user: %v", err)
	}
}

func TestSandbox(t *testing.T) {
	n := newNode(t)
	volume := t.TempDir()
	n.cfg.Policy = Policy{HostPaths: []string{volume}, Capabilities: []string{"net_admin"}}
	d := n.driver(t)
	task := n.task(t, d, n.shell("sleep 1000"), block{
		"read_only_rootfs": true, "shm_size": 7, "no_new_privileges": true,
		"tmpfs":    []any{block{"path": "/scratch", "size": 3}},
		"mount":    []any{block{"host_path": volume, "path": "/scratch/ro"}},
		"ulimits":  block{"nofile": "100:200"},
		"sysctls":  block{"net.core.somaxconn": 777},
		"cap_drop": []any{"ALL"}, "cap_add": []any{"NET_ADMIN"},
	})
	task.Network = drivers.Network{Namespace: networkNamespace(t), Hostname: "web-0"}
	task.Mounts = []drivers.Mount{{Source: volume, Destination: "/data"}}
	task.DeviceNodes = []drivers.DeviceNode{{HostPath: "/dev/zero", Path: "/dev/accel0", Type: "c", Major: 1, Minor: 5, Permissions: "rw"}}
	task.OCIHooks = []drivers.OCIHook{{Stage: "createRuntime", Path: "/bin/sh", Args: []string{"sh", "-c", `echo ran >"$0"/hook`, volume}}}
	start(t, d, task)
	namespace, err := os.Readlink(task.Network.Namespace)
	check(t, err)
	expect(t, d, task, map[string]string{
		"touch /x":            "Read-only file system",
		"touch /scratch/ro/x": "Read-only file system",
		"echo stored >/data/x; cat /scratch/ro/x /data/hook":                           "stored ran",
		"df -k /scratch /dev/shm | awk '{print $2}'; grep 'open files' /proc/1/limits": "3072 7168 Max open files 100 200",
		"hostname; cat /proc/sys/net/core/somaxconn; readlink /proc/1/ns/net":          "web-0 777 " + namespace,
		"grep -E 'CapEff|NoNewPrivs' /proc/1/status":                                   "CapEff: 0000000000001000 NoNewPrivs: 1",
		"echo read $(head -c 5 /dev/accel0 | wc -c)":                                   "read 5",
	})
}

func TestPrivileges(t *testing.T) {
	n := newNode(t)
	shared := t.TempDir()
	check(t, syscall.Mount("tmpfs", shared, "tmpfs", 0, ""))
	t.Cleanup(func() { check(t, syscall.Unmount(shared, syscall.MNT_DETACH)) })
	check(t, syscall.Mount("", shared, "", syscall.MS_PRIVATE, ""))
	n.cfg.Policy = Policy{Privileged: true, HostPaths: []string{shared}}
	d := n.driver(t)
	mount := func(propagation string) block {
		return block{"mount": []any{block{"host_path": shared, "path": "/mnt", "writable": true, "propagation": propagation}}}
	}
	reader := n.task(t, d, n.shell("sleep 1000"), mount("rslave"), block{
		"seccomp": `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}`,
	})
	if err := d.Prepare(t.Context(), reader, nil); err == nil || !strings.Contains(err.Error(), "not on a shared mount") {
		t.Errorf("propagation from a private mount: %v", err)
	}
	check(t, syscall.Mount("", shared, "", syscall.MS_SHARED, ""))
	start(t, d, reader)
	mounter := n.task(t, d, n.shell("mkdir /mnt/new && mount -t tmpfs none /mnt/new && echo propagated >/mnt/new/x"), mount("rshared"), block{"privileged": true})
	start(t, d, mounter)
	if exit := wait(t, d, mounter); !exit.OK() {
		t.Fatalf("%+v: %s", exit, output(mounter, "stderr"))
	}
	expect(t, d, reader, map[string]string{"cat /mnt/new/x": "propagated", "mkdir /tmp/x": "Operation not permitted"})
}

func TestGrantAndResize(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	task := n.task(t, d, n.shell("sleep 1000"), block{"cpu_hard_limit": true})
	task.Resources.Pids = 50
	task.Grant = &berthv1.TaskGrant{Cells: []*berthv1.CellGrant{{Cpus: "0", MemoryMib: 64}}}
	hugepages := &berthv1.CellGrant{}
	check(t, protojson.Unmarshal([]byte(`{"hugepages": [{"size_kib": 2048, "count": 3}]}`), hugepages))
	task.Grant.Cells[0].Hugepages = hugepages.Hugepages
	start(t, d, task)
	const read = "cd /sys/fs/cgroup; cat 2>/dev/null "
	const limits = read + "memory.max memory/memory.limit_in_bytes pids.max pids/pids.max cpu.max cpu/cpu.cfs_quota_us"
	expect(t, d, task, map[string]string{
		"grep _allowed_list /proc/1/status": "Cpus_allowed_list: 0 Mems_allowed_list: 0",
		"grep hugetlbfs /proc/mounts":       "/dev/hugepages",
		limits:                              "67108864 50",
	})
	c, err := d.lookup(task.ID)
	check(t, err)
	for _, procs := range c.group.Procs() {
		if members, _ := os.ReadFile(procs); !slices.Contains(strings.Fields(string(members)), fmt.Sprint(c.record.PID)) {
			t.Errorf("the container is not in %s", procs)
		}
		for _, file := range []string{"hugetlb.2MB.max", "hugetlb.2MB.limit_in_bytes"} {
			if limit, err := os.ReadFile(filepath.Join(filepath.Dir(procs), file)); err == nil && string(limit) != "6291456\n" {
				t.Errorf("%s = %s", file, limit)
			}
		}
	}
	task.Resources.MemoryMib, task.Resources.CpuMilli, task.Grant.Cells[0].Cpus = 128, 700, ""
	check(t, d.Update(t.Context(), task))
	expect(t, d, task, map[string]string{limits: "134217728 50 70000"})
}

// The master process binds port 80, chowns directories and switches its workers to another user.
func TestNginxStartsWithDefaultCapabilities(t *testing.T) {
	suite.Full(t)
	needPrograms(t, "nsenter")
	// The package is only unpacked, because installing it starts a service.
	nginx := filepath.Join(guest.Unpacked(t, "nginx"), "usr/sbin/nginx")
	n := newNode(t)
	d := n.driver(t)
	task := n.task(t, d, block{"image": n.image(t, testimage.Spec{
		Busybox: true, Programs: []string{nginx},
		Text: map[string]string{
			"/etc/passwd": "nginx:x:101:101::/:/bin/false\n", "/etc/group": "nginx:x:101:\n", "/var/lib/nginx/.keep": "", "/run/.keep": "",
			"/etc/nginx/nginx.conf": "user nginx; error_log /dev/stderr; events {} http { access_log /dev/stdout; server { listen 80; return 200 welcome; } }",
		},
		Config: testimage.Config{Cmd: []string{nginx, "-g", "daemon off;"}, StopSignal: "SIGQUIT"},
	})})
	task.Network.Namespace = networkNamespace(t)
	check(t, exec.Command("nsenter", "--net="+task.Network.Namespace, "busybox", "ip", "link", "set", "lo", "up").Run())
	start(t, d, task)
	eventually(t, "nginx", func() bool { return inside(t, d, task, "wget -qO- http://127.0.0.1/") == "welcome" })
	check(t, d.Stop(t.Context(), task.ID, "", deadline))
	if exit := wait(t, d, task); !exit.OK() || !strings.Contains(output(task, "stdout"), "GET /") {
		t.Errorf("%+v\n%s%s", exit, output(task, "stdout"), output(task, "stderr"))
	}
}

func TestRuntimeByName(t *testing.T) {
	n := newNode(t)
	wrapper := filepath.Join(n.dir, "wrapper")
	check(t, os.WriteFile(wrapper, []byte("#!/bin/sh\ntouch \"$0.used\"; exec runc \"$@\"\n"), 0o755))
	n.cfg.Runtimes = map[string]string{"wrapped": wrapper, "absent": "io.containerd.absent.v1"}
	d := n.driver(t)
	start(t, d, n.task(t, d, n.shell("true"), block{"runtime": "wrapped"}))
	_, err := os.Stat(wrapper + ".used")
	check(t, err)
	err = d.Prepare(t.Context(), n.task(t, d, n.shell("true"), block{"runtime": "absent"}), nil)
	if !problem.Is(err, problem.Unsupported) || !strings.Contains(err.Error(), "install containerd-shim-absent-v1") {
		t.Errorf("runtime that is not installed: %v", err)
	}
	info, err := d.Probe(t.Context())
	if err != nil || info.Attributes["runtime.wrapped"] != "true" || info.Attributes["runtime.absent"] != "" {
		t.Errorf("Probe = %v, %v", info, err)
	}
}

// runc's shim under another name stands in for gVisor and Kata Containers.
func TestSandboxedRuntime(t *testing.T) {
	needPrograms(t, "containerd-shim-runc-v2")
	shim, _ := exec.LookPath("containerd-shim-runc-v2")
	bin := t.TempDir()
	check(t, os.Symlink(shim, filepath.Join(bin, "containerd-shim-kata-v2")))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	n := newNode(t)
	d := n.driver(t)
	task := n.task(t, d, n.shell("sleep 1000"), block{"runtime": "kata"})
	if err := d.Prepare(t.Context(), task, nil); !problem.Is(err, problem.Invalid) {
		t.Errorf("in the host's network: %v", err)
	}
	task.Network.Namespace = networkNamespace(t)
	start(t, d, task)
	if c, err := n.client.ContainerService().Get(t.Context(), containerID(task)); err != nil || c.Runtime.Name != "io.containerd.kata.v2" {
		t.Errorf("runtime %q, error %v", c.Runtime.Name, err)
	}
	task.Resources.MemoryMib = 128
	check(t, d.Update(t.Context(), task))
	expect(t, d, task, map[string]string{"cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes": "134217728"})
}
