package container

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	containerd "github.com/containerd/containerd/v2/client"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/container/internal/daemon"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/testkit/testimage"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/plugins"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const deadline = 2 * time.Minute

var cgroupParent = cmp.Or(os.Getenv("BERTH_TEST_PARENT"), fmt.Sprintf("berth-test-%d.slice", os.Getpid()))

type block = map[string]any

// TestMain also serves the driver as a plugin when a test executes the binary again.
func TestMain(m *testing.M) {
	reexec.Dispatch(Helper, stepd.Helper)
	if dir := os.Getenv("BERTH_TEST_PLUGIN_DIR"); dir != "" {
		d, err := New(configFor(dir))
		if err != nil {
			panic(err)
		}
		plugins.Serve(d)
		return
	}
	code := m.Run()
	for _, pattern := range []string{"*/%s/*", "*/%s", "%s/*", "%s"} { // runc uses every hierarchy
		dirs, _ := filepath.Glob("/sys/fs/cgroup/" + fmt.Sprintf(pattern, cgroupParent))
		for _, dir := range dirs {
			os.Remove(dir)
		}
	}
	os.Exit(code)
}

func configFor(dir string) Config {
	return Config{Socket: daemon.Private(dir).Socket(), CgroupParent: cgroupParent, Images: Images{ArchiveDirs: []string{dir}, DockerConfig: dir}}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func needPrograms(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s", program)
		}
	}
}

func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(deadline); !cond(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// node is a containerd that the test started, with a busybox image archive.
type node struct {
	dir     string
	cfg     Config
	daemon  *daemon.Daemon
	client  *containerd.Client
	busybox string
}

func newNode(t testing.TB) *node {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	needPrograms(t, "containerd", "runc", "busybox", "tini-static")
	n := &node{dir: t.TempDir()}
	n.cfg = configFor(n.dir)
	t.Cleanup(func() { n.daemon.Close() })
	n.startContainerd(t)
	n.busybox = n.image(t, testimage.Spec{Busybox: true, Text: map[string]string{"/etc/passwd": "root:x:0:0::/root:/bin/sh\n"}})
	return n
}

func (n *node) startContainerd(t testing.TB) {
	n.daemon = daemon.Private(n.dir)
	client, err := n.daemon.Client(context.WithoutCancel(t.Context()))
	check(t, err)
	n.client = client
}

func (n *node) image(t testing.TB, s testimage.Spec) string {
	img, err := s.Build()
	check(t, err)
	path := filepath.Join(n.dir, rand.Text()+".tar")
	check(t, testimage.WriteArchive(path, img))
	return "oci-archive:" + path
}

func (n *node) driver(t testing.TB) *Driver {
	d, err := New(n.cfg)
	check(t, err)
	t.Cleanup(d.daemon.Close)
	return d
}

// shell returns the config of a busybox container that runs a script under an init process.
func (n *node) shell(script string) block {
	return block{"image": n.busybox, "init": true, "command": "sh", "args": []any{"-c", script}}
}

// task returns a task that is removed, and checked for leaks, when the test ends.
func (n *node) task(t testing.TB, d *Driver, configs ...block) *drivers.Task {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for _, c := range configs {
		for key, value := range c {
			v, err := structpb.NewValue(value)
			check(t, err)
			config.Fields[key] = v
		}
	}
	alloc, dir := rand.Text(), t.TempDir()
	mkdir := func(name string) string {
		check(t, os.Mkdir(filepath.Join(dir, name), 0o755))
		return filepath.Join(dir, name)
	}
	task := &drivers.Task{
		ID: alloc + "/main", AllocID: alloc, Name: "main", Config: config,
		Resources: &berthv1.Resources{CpuMilli: 500, MemoryMib: 64},
		Dirs:      drivers.Dirs{Alloc: dir, Shared: mkdir("shared"), Task: mkdir("task"), Secrets: mkdir("secrets"), Logs: mkdir("logs"), State: mkdir("state")},
	}
	t.Cleanup(func() {
		check(t, d.Remove(context.WithoutCancel(t.Context()), task, nil))
		if left := n.leftovers(t, task); len(left) > 0 {
			t.Errorf("leaked: %v", left)
		}
	})
	return task
}

func start(t testing.TB, d *Driver, task *drivers.Task) *drivers.Handle {
	t.Helper()
	check(t, d.Prepare(t.Context(), task, nil))
	h, err := d.Start(t.Context(), task)
	check(t, err)
	return h
}

func wait(t testing.TB, d *Driver, task *drivers.Task) *drivers.Exit {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	exit, err := d.Wait(ctx, task.ID)
	check(t, err)
	return exit
}

func output(task *drivers.Task, stream string) string {
	data, _ := os.ReadFile(filepath.Join(task.Dirs.Logs, "main."+stream+".0"))
	return string(data)
}

// leftovers lists what containerd and the host still have of a task.
func (n *node) leftovers(t testing.TB, task *drivers.Task) (left []string) {
	ctx, id := context.WithoutCancel(t.Context()), containerID(task)
	if _, err := n.client.ContainerService().Get(ctx, id); !isNotFound(err) {
		left = append(left, "container")
	}
	if _, err := n.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id}); !isNotFound(err) {
		left = append(left, "task")
	}
	if _, err := n.client.SnapshotService("overlayfs").Stat(ctx, id); !isNotFound(err) {
		left = append(left, "snapshot")
	}
	host, err := cgroup.Probe(cgroupParent)
	check(t, err)
	if v1, _ := filepath.Glob("/sys/fs/cgroup/*" + host.Group(task.ID).Path()); len(v1) > 0 || host.Group(task.ID).Exists() {
		left = append(left, "cgroup")
	}
	if mounts, _ := os.ReadFile("/proc/self/mountinfo"); strings.Contains(string(mounts), id) {
		left = append(left, "mount")
	}
	bundle := filepath.Join(n.dir, "state/io.containerd.runtime.v2.task", daemon.Namespace, id)
	eventually(t, "the shim and the log copier to exit", func() bool {
		return len(drivertest.Processes(bundle))+len(drivertest.Processes(task.Dirs.State)) == 0
	})
	return left
}
