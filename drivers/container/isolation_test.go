package container

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
	"github.com/berthd/berth/internal/workload/userns"
	"github.com/berthd/berth/problem"
)

const idle = "exec sleep 1000"

// isolate puts a task in a new user namespace, as the agent does.
func isolate(t *testing.T, task *drivers.Task) *drivers.Task {
	t.Helper()
	if err := checkUserNamespaces(); err != nil {
		t.Skip("needs user namespaces: ", err)
	}
	alloc, netPath := task.AllocID, filepath.Join(t.TempDir(), "net")
	t.Cleanup(func() {
		check(t, unix.Unmount(netPath, unix.MNT_DETACH))
		check(t, userns.Remove(alloc))
	})
	users, err := userns.Create(alloc, netPath)
	check(t, err)
	check(t, exec.Command("nsenter", "--net="+netPath, "busybox", "ip", "link", "set", "lo", "up").Run())
	task.UserNamespace, task.Network.Namespace = users, netPath
	return task
}

// sibling moves a task into the allocation of another.
func sibling(task, of *drivers.Task) *drivers.Task {
	task.ID, task.AllocID, task.UserNamespace, task.Network = of.AllocID+"/"+task.AllocID, of.AllocID, of.UserNamespace, of.Network
	return task
}

func owner(t *testing.T, path string) string {
	t.Helper()
	var st unix.Stat_t
	check(t, unix.Lstat(path, &st))
	return fmt.Sprintf("%d:%d", st.Uid, st.Gid)
}

// mountTemp mounts a new filesystem.
func mountTemp(t testing.TB, fstype string, flags uintptr) string {
	dir := t.TempDir()
	check(t, unix.Mount(fstype, dir, fstype, flags, ""))
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// checkOwners checks that a running container and the host see the same owners in the volume at /data.
func checkOwners(t *testing.T, d *Driver, task *drivers.Task, volume string) {
	t.Helper()
	check(t, os.WriteFile(volume+"/old", []byte("kept"), 0o600))
	check(t, os.Chown(volume+"/old", 70, 71))
	expect(t, d, task, map[string]string{
		"stat -c %u:%g /data/old; cat /data/old":                                  "70:71 kept",
		"cd /data; touch root given; chown 5:6 given; mkdir -m 777 all; echo $?.": "0.",
	})
	exit, err := d.Exec(t.Context(), task.ID, &drivers.ExecRequest{User: "80:81", Command: []string{"sh", "-c", "touch /data/all/user && ! cat /data/old"}})
	if err != nil || !exit.OK() {
		t.Errorf("as another user: %+v, %v", exit, err)
	}
	for file, want := range map[string]string{"old": "70:71", "root": "0:0", "given": "5:6", "all/user": "80:81"} {
		if got := owner(t, filepath.Join(volume, file)); got != want {
			t.Errorf("%s belongs to %s on the host, want %s", file, got, want)
		}
	}
}

func TestUserNamespace(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	// Reopening the streams fails in https://github.com/containerd/containerd/issues/10598.
	task, volume := isolate(t, n.task(t, d, n.shell("echo out >/dev/stdout; echo err >/dev/stderr; "+idle))), t.TempDir()
	task.Mounts = []drivers.Mount{{Source: volume, Destination: "/data"}}
	check(t, os.WriteFile(task.Dirs.Secrets+"/key", []byte("secret"), 0o400))
	h := start(t, d, task)
	host := strconv.Itoa(int(task.UserNamespace.HostID))
	if got := owner(t, fmt.Sprint("/proc/", h.PID)); got != host+":"+host {
		t.Errorf("the container's root is %s on the host, want %s", got, host)
	}
	eventually(t, "the output", func() bool { return output(task, "stdout") == "out\n" && output(task, "stderr") == "err\n" })

	d = n.driver(t)
	check(t, d.Recover(t.Context(), task, h))
	checkOwners(t, d, task, volume)
	expect(t, d, task, map[string]string{
		// Entering the network namespace fails in https://github.com/opencontainers/runc/issues/4390.
		"id -u; cat /proc/self/uid_map /secrets/key":         "0 0 " + host + " 65536 secret",
		"stat -c %u:%g / /etc/passwd /local":                 "0:0 0:0 0:0",
		"echo x >>/etc/passwd && touch /new && echo written": "written",
		"ls /sys/class/net":                                  "lo",      // https://github.com/nestybox/sysbox/issues/67
		"cat /proc/sys/net/ipv4/ping_group_range":            "0 65535", // https://github.com/containers/common/issues/345
		"ping -c1 127.0.0.1 && httpd -p 80 && netstat -ltn":  ":80 ",
	})
	if _, err := os.Stat(filepath.Join(h.LayerDir, "new")); err != nil {
		t.Errorf("the handle does not name the writable layer: %v", err)
	}
	_, err := d.Exec(t.Context(), task.ID, &drivers.ExecRequest{User: "70000", Command: []string{"true"}})
	if !problem.Is(err, problem.Invalid) || problem.From(err).Field != "user" {
		t.Errorf("exec as a user that is not mapped: %v", err)
	}
}

// ramfs stands for NFS, on which pods do not start in https://github.com/nebius/soperator/issues/1510.
func TestUserNamespaceWithoutIDMappedMounts(t *testing.T) {
	suite.Full(t)
	n := newNode(t)
	d := n.driver(t)
	task, volume := isolate(t, n.task(t, d, n.shell(idle))), mountTemp(t, "ramfs", unix.MS_NOEXEC|unix.MS_NOSUID)
	task.Dirs.Secrets = mountTemp(t, "ramfs", 0) // as tmpfs before Linux 6.3
	check(t, os.WriteFile(task.Dirs.Secrets+"/key", []byte("secret"), 0o400))
	task.Mounts = []drivers.Mount{
		{Source: volume, Destination: "/data"}, {Source: volume, Destination: "/view", ReadOnly: true},
		{Source: task.Dirs.Secrets + "/key", Destination: "/etc/key", ReadOnly: true},
	}
	h := start(t, d, task)
	d = n.driver(t)
	check(t, d.Recover(t.Context(), task, h))
	checkOwners(t, d, task, volume)
	expect(t, d, task, map[string]string{
		"cat /secrets/key /etc/key":                      "secretsecret",
		"touch /view/x":                                  "Read-only",
		"ln -s old /data/link; cat /view/link":           "kept",
		"cp /bin/busybox /data/true; /data/true || true": "Permission denied",
	})
	locked, err := os.Open(volume + "/old")
	check(t, err)
	defer locked.Close()
	check(t, unix.Flock(int(locked.Fd()), unix.LOCK_EX))
	expect(t, d, task, map[string]string{"flock -n /data/old true || echo held": "held"})

	locks, _ := filepath.Glob(stage.Dir(containerID(task)) + "/*.bindfs")
	text, err := os.ReadFile(locks[0])
	check(t, err)
	pid, err := strconv.Atoi(string(text))
	check(t, err)
	check(t, syscall.Kill(pid, syscall.SIGKILL))
	if exit := wait(t, d, task); !strings.Contains(exit.Err, "bindfs") {
		t.Errorf("exit after the loss of a mount: %+v", exit)
	}
	check(t, d.Remove(t.Context(), task, h))
	if left := drivertest.Processes(stage.Dir(containerID(task))); len(left) > 0 {
		t.Errorf("bindfs is still running: %v", left)
	}
	start(t, d, task)
	expect(t, d, task, map[string]string{"stat -c %u:%g /data/given": "5:6"})
}

func TestUserNamespaceOptions(t *testing.T) {
	suite.Full(t)
	n := newNode(t)
	hostDir := t.TempDir()
	n.cfg.Policy = Policy{Capabilities: []string{"sys_admin", "net_admin"}, Devices: []string{"/dev/zero"}, HostPaths: []string{hostDir}}
	d := n.driver(t)
	image := n.image(t, testimage.Spec{Busybox: true, Text: map[string]string{"/etc/passwd": "app:x:70:71::/:/bin/sh\n", "/srv/seed": "seed"}})
	task := isolate(t, n.task(t, d, n.shell(idle), block{
		"image": image, "tty": true, "read_only_rootfs": true, "cap_add": []any{"sys_admin", "net_admin"}, "devices": []any{"/dev/zero:/dev/nothing"},
		"tmpfs": []any{block{"path": "/scratch", "mode": "0700"}}, "sysctls": block{"net.ipv4.tcp_keepalive_time": "61", "net.ipv4.ping_group_range": "1 2147483647"},
		"mount": []any{block{"host_path": "made", "path": "/made", "create": true, "writable": true}},
	}))
	task.User = "app"
	task.Mounts = []drivers.Mount{
		{Source: t.TempDir(), Destination: "/srv", Populate: true},
		{Source: mountTemp(t, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC), Destination: "/locked", ReadOnly: true},
	}
	check(t, os.WriteFile(task.Dirs.Secrets+"/own", []byte("mine"), 0o400))
	task.OwnedFiles = []drivers.OwnedFile{{Dir: task.Dirs.Secrets, Name: "own"}}
	start(t, d, task)
	expect(t, d, task, map[string]string{
		"id -u; stat -c %u:%g:%a /scratch; touch /made/x && cat /secrets/own /srv/seed": "70 70:71:700 mineseed",
		"head -c3 /dev/nothing | wc -c; cat /proc/sys/net/ipv4/tcp_keepalive_time":      "3 61",
		"touch /x": "Read-only",
		"cat /proc/sys/net/ipv4/ping_group_range": "1 65535", // https://github.com/containers/crun/issues/1648
	})
	var out strings.Builder
	_, err := d.Exec(t.Context(), task.ID, &drivers.ExecRequest{User: "0", TTY: true, Stdout: &out, Command: []string{
		"sh", "-c", "ip addr add 192.0.2.1/32 dev lo && mount -t tmpfs x /made && ! mount -o remount,bind,rw /locked && echo confined",
	}})
	if err != nil || !strings.Contains(out.String(), "confined") {
		t.Errorf("capabilities: %q, %v", out.String(), err)
	}

	large := isolate(t, n.task(t, d, n.shell(idle)))
	large.User = "100000"
	linked := isolate(t, n.task(t, d, n.shell(idle), block{"mount": []any{block{"host_path": "link", "path": "/x"}}}))
	check(t, os.Symlink(hostDir, linked.Dirs.Task+"/link"))
	for field, task := range map[string]*drivers.Task{
		"user": large, "config.mounts[0].host_path": linked, "config.pid_mode": isolate(t, n.task(t, d, n.shell(idle), block{"pid_mode": "host"})),
	} {
		if _, err := d.Start(t.Context(), task); !problem.Is(err, problem.Invalid) || problem.From(err).Field != field {
			t.Errorf("want an error about %s, got %v", field, err)
		}
	}

	n.cfg.Images.Snapshotter = "native"
	d = n.driver(t)
	task = isolate(t, n.task(t, d, n.shell(idle)))
	start(t, d, task)
	expect(t, d, task, map[string]string{"touch /new; stat -c %u:%g /new /etc/passwd": "0:0 0:0"})
}

func TestStageRefusesAPathThatBecameALink(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	task := isolate(t, n.task(t, d, n.shell(idle), block{"mount": []any{block{"host_path": "made", "path": "/made", "create": true}}}))
	b, _, err := d.resolve(t.Context(), task)
	check(t, err)
	check(t, os.Remove(task.Dirs.Task+"/made"))
	check(t, os.Symlink(t.TempDir(), task.Dirs.Task+"/made"))
	s := &stage.Stage{ID: containerID(task), Users: *task.UserNamespace}
	check(t, stage.Create(s.ID, s.Users.HostID))
	defer func() { check(t, stage.Remove(t.Context(), s.ID)) }()
	if err := b.StageMounts(t.Context(), s); !errors.Is(err, unix.ELOOP) {
		t.Errorf("got %v, want ELOOP", err)
	}
}

func TestSharedPIDNamespace(t *testing.T) {
	n := newNode(t)
	testSharedPIDs(t, n, func(_ *testing.T, task *drivers.Task) *drivers.Task { return task })
}

func TestSharedPIDNamespaceInUserNamespace(t *testing.T) {
	suite.Full(t)
	testSharedPIDs(t, newNode(t), isolate)
}

func testSharedPIDs(t *testing.T, n *node, setUp func(*testing.T, *drivers.Task) *drivers.Task) {
	needPrograms(t, pauseProgram)
	d, shared := n.driver(t), block{"pid_mode": "group"}
	first := setUp(t, n.task(t, d, n.shell("sleep 1001 & exec sleep 1002"), shared, block{"init": false}))
	second := sibling(n.task(t, d, n.shell("exec sleep 1003"), shared), first)
	private := sibling(n.task(t, d, n.shell("exec sleep 1004")), first)
	h := start(t, d, first)
	start(t, d, second)
	start(t, d, private)
	processes := func() string { return inside(t, d, second, "ps -o stat,args") }
	eventually(t, "the processes", func() bool { return strings.Contains(processes(), "sleep 1002") })
	if list := processes(); strings.Contains(list, "1004") || output(second, "stderr") != "" {
		t.Errorf("processes: %s; stderr: %s", list, output(second, "stderr"))
	}
	expect(t, d, second, map[string]string{"grep -E '^(Uid|CapBnd)' /proc/1/status": "65533 CapBnd: 0000000000000000"})

	// The children of a killed main process hang the container in https://github.com/kubernetes/kubernetes/issues/92214,
	// and their end kills the other containers in https://github.com/moby/moby/issues/50523.
	inside(t, d, second, "kill -9 $(ps | awk '/slee[p] 1002/ {print $1}')")
	if exit := wait(t, d, first); exit.Signal != int(syscall.SIGKILL) {
		t.Errorf("exit: %+v", exit)
	}
	check(t, d.Remove(t.Context(), first, h))
	if list := processes(); strings.Contains(list, "1001") || strings.Contains(list, " Z ") || !strings.Contains(list, "sleep 1003") {
		t.Errorf("processes after the first container has exited: %s", list)
	}

	// The container that started first cannot be replaced in https://github.com/moby/moby/issues/35502.
	d = n.driver(t)
	check(t, d.Recover(t.Context(), second, nil))
	h = start(t, d, first)
	eventually(t, "the restarted container", func() bool { return strings.Contains(processes(), "sleep 1002") })

	// The end of the pause process ends the containers, and a restart replaces it.
	c, err := d.lookup(first.ID)
	check(t, err)
	p := d.pauseOf(first, c)
	_, err = n.client.TaskService().Kill(t.Context(), &tasks.KillRequest{ContainerID: p.id, Signal: uint32(syscall.SIGKILL)})
	check(t, err)
	wait(t, d, first)
	wait(t, d, second)
	check(t, d.Remove(t.Context(), first, h))
	start(t, d, first)
	expect(t, d, first, map[string]string{"cat /proc/1/cmdline": "/pause"})

	check(t, d.Remove(t.Context(), second, nil))
	check(t, d.Remove(t.Context(), first, nil))
	_, err = n.client.ContainerService().Get(context.WithoutCancel(t.Context()), p.id)
	if _, gone := os.Stat(stage.Dir(p.stage)); !isNotFound(err) || gone == nil || p.group.Exists() {
		t.Errorf("the pause container has leaked: container %v, stage %v, cgroup %t", err, gone, p.group.Exists())
	}
}

func TestGVisor(t *testing.T) {
	suite.Full(t)
	needPrograms(t, "runsc")
	n := newNode(t)
	for name, setUp := range map[string]func(*testing.T, *drivers.Task){
		"host users":     func(t *testing.T, task *drivers.Task) { task.Network.Namespace = networkNamespace(t) },
		"user namespace": func(t *testing.T, task *drivers.Task) { isolate(t, task) },
	} {
		t.Run(name, func(t *testing.T) {
			d, volume := n.driver(t), t.TempDir()
			task := n.task(t, d, n.shell("trap 'exit 3' TERM; echo ready; sleep 1000 & wait"), block{"runtime": "runsc"})
			task.Resources.MemoryMib, task.Mounts = 256, []drivers.Mount{{Source: volume, Destination: "/data"}}
			setUp(t, task)
			h := start(t, d, task)
			eventually(t, "the output", func() bool { return output(task, "stdout") == "ready\n" })
			d = n.driver(t)
			check(t, d.Recover(t.Context(), task, h))
			expect(t, d, task, map[string]string{"dmesg": "Starting gVisor", "head -c 4000000 /dev/urandom >/big; sync; echo $?.": "0."})
			checkOwners(t, d, task, volume)
			checkHostSocket(t, d, task, volume)
			du, _ := exec.Command("du", "-sk", h.LayerDir).Output()
			var kib int
			if _, err := fmt.Sscan(string(du), &kib); err != nil || kib < 3900 {
				t.Errorf("size of the writable layer: %s, %v", du, err)
			}
			if stats, err := d.Stats(t.Context(), task.ID); err != nil || stats.MemoryBytes == 0 {
				t.Errorf("Stats = %+v, %v", stats, err)
			}
			task.Resources.MemoryMib = 512
			check(t, d.Update(t.Context(), task))
			check(t, d.Stop(t.Context(), task.ID, "", deadline))
			if exit := wait(t, d, task); exit.Code != 3 {
				t.Errorf("exit: %+v", exit)
			}
		})
	}
}

// checkHostSocket checks that a container reaches a Unix socket that was created outside it, in the volume at /data.
func checkHostSocket(t *testing.T, d *Driver, task *drivers.Task, volume string) {
	t.Helper()
	dir, err := os.Open(volume)
	check(t, err)
	defer dir.Close()
	conn, err := net.ListenPacket("unixgram", fmt.Sprintf("/proc/self/fd/%d/log", dir.Fd())) // the volume's path may be too long
	check(t, err)
	defer conn.Close()
	inside(t, d, task, "ln -s /data/log /dev/log && logger hello")
	check(t, conn.SetReadDeadline(time.Now().Add(deadline)))
	message := make([]byte, 256)
	if n, _, err := conn.ReadFrom(message); err != nil || !strings.Contains(string(message[:n]), "hello") {
		t.Errorf("received %q, %v", message[:n], err)
	}
}

func TestOldGVisorIsNotOffered(t *testing.T) {
	dir := t.TempDir()
	for release, usable := range map[string]bool{"0.0~20221219.0": false, "release-20250106.0": true, "VERSION_MISSING": true} {
		r := runtime{shim: runcShim, binary: filepath.Join(dir, release), gVisor: true}
		syscall.ForkLock.RLock()
		err := os.WriteFile(r.binary, []byte("#!/bin/sh\necho runsc version "+release+"\n"), 0o700)
		syscall.ForkLock.RUnlock()
		check(t, err)
		if err := r.checkRelease(t.Context()); (err == nil) != usable {
			t.Errorf("%s: %v", release, err)
		}
	}
}

func TestUserNamespaceOnHostNetwork(t *testing.T) {
	if err := checkUserNamespaces(); err != nil {
		t.Skip("needs user namespaces: ", err)
	}
	n := newNode(t)
	d := n.driver(t)
	task := n.task(t, d, n.shell(idle))
	t.Cleanup(func() { check(t, userns.Remove(task.AllocID)) })
	var err error
	task.UserNamespace, err = userns.Create(task.AllocID, "")
	check(t, err)
	start(t, d, task)
	network, err := os.Readlink("/proc/self/ns/net")
	check(t, err)
	expect(t, d, task, map[string]string{
		"readlink /proc/self/ns/net; cat /proc/self/uid_map":             fmt.Sprint(network, " 0 ", task.UserNamespace.HostID, " 65536"),
		"ls -d /sys/class/net/lo; grep -c ' /sys sysfs ro' /proc/mounts": "/sys/class/net/lo 1",
	})
}

func TestSnapshotsMustSupportIDMapping(t *testing.T) {
	if err := checkUserNamespaces(); err != nil {
		t.Skip("needs user namespaces: ", err)
	}
	d := &Driver{}
	check(t, d.checkSnapshots(t.TempDir()))
	check(t, d.checkSnapshots(""))
	if err := d.checkSnapshots(mountTemp(t, "ramfs", 0)); err == nil {
		t.Error("ramfs passed the check")
	}
}

// BenchmarkStart reports the time of a start in a user namespace, relative to one without. ramfs stands for
// the tmpfs of secrets before Linux 6.3, which needs bindfs.
func BenchmarkStart(b *testing.B) {
	if err := checkUserNamespaces(); err != nil {
		b.Skip("needs user namespaces: ", err)
	}
	n := newNode(b)
	d := n.driver(b)
	start(b, d, n.task(b, d, n.shell(idle))) // unpacks the image
	total := map[string]time.Duration{}
	for b.Loop() {
		for _, kind := range []string{"plain", "mapped", "bindfs"} {
			task := n.task(b, d, n.shell(idle))
			if kind == "bindfs" {
				task.Dirs.Secrets = mountTemp(b, "ramfs", 0)
			}
			began := time.Now()
			if kind != "plain" {
				users, err := userns.Create(task.AllocID, "")
				check(b, err)
				b.Cleanup(func() { check(b, userns.Remove(task.AllocID)) })
				task.UserNamespace = users
			}
			start(b, d, task)
			total[kind] += time.Since(began)
		}
	}
	for _, kind := range []string{"mapped", "bindfs"} {
		b.ReportMetric(float64(total[kind])/float64(total["plain"]), kind+"/plain")
	}
}
