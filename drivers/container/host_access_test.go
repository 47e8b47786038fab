package container

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

func TestTerminalAndInputSurviveRestart(t *testing.T) {
	n := newNode(t)
	// cat exits if standard input is closed.
	const script = `exec 3<&0; (cat <&3; echo closed) & test -t 1 && echo "terminal $TERM"; echo ready
		until test -e /local/go; do sleep 0.05; done; echo error >&2; echo done`
	for _, c := range []struct {
		config         block
		stdout, stderr string
	}{
		{block{"interactive": true}, "ready\ndone\n", "error\n"},
		{block{"tty": true, "interactive": true}, "terminal xterm\r\nready\r\nerror\r\ndone\r\n", ""},
		{block{"tty": true}, "terminal xterm\r\nready\r\nerror\r\ndone\r\n", ""},
	} {
		first, second := n.driver(t), n.driver(t)
		task := n.task(t, second, n.shell(script), c.config)
		h := start(t, first, task)
		eventually(t, "the first output", func() bool { return strings.Contains(output(task, "stdout"), "ready") })
		first.daemon.Close()
		check(t, second.Recover(t.Context(), task, h))
		check(t, os.WriteFile(filepath.Join(task.Dirs.Task, "go"), nil, 0o644))
		if exit := wait(t, second, task); !exit.OK() || output(task, "stdout") != c.stdout || output(task, "stderr") != c.stderr {
			t.Errorf("%v: exit %+v, stdout %q, stderr %q", c.config, exit, output(task, "stdout"), output(task, "stderr"))
		}
	}
}

func TestHostDevices(t *testing.T) {
	n := newNode(t)
	allowed, other := t.TempDir(), t.TempDir()
	for _, dir := range []string{allowed, other} {
		check(t, unix.Mknod(filepath.Join(dir, "zero"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))))
	}
	check(t, os.Symlink(filepath.Join(other, "zero"), filepath.Join(allowed, "link")))
	check(t, os.WriteFile(filepath.Join(allowed, "file"), nil, 0o644))
	n.cfg.Policy.Devices = []string{allowed}
	d := n.driver(t)
	task := n.task(t, d, n.shell("head -c 3 /dev/one | wc -c; ls /dev/all"), block{"devices": []any{allowed + "/zero:/dev/one:r", allowed + ":/dev/all"}})
	start(t, d, task)
	if exit := wait(t, d, task); !exit.OK() || output(task, "stdout") != "3\nzero\n" {
		t.Errorf("exit %+v, stdout %q, stderr %q", exit, output(task, "stdout"), output(task, "stderr"))
	}
	for device, want := range map[string]string{
		other + "/zero": "does not allow", allowed + "/link": "does not allow", allowed + "/file": "cannot use",
		allowed + "/missing": "cannot use", "zero": "invalid device", allowed + "/zero:/dev/one:x": "invalid device",
	} {
		err := d.Prepare(t.Context(), n.task(t, d, n.shell("true"), block{"devices": []any{device}}), nil)
		if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", device, err, want)
		}
	}
}

func TestHostNamespaces(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	for _, mode := range []string{"pid_mode", "ipc_mode"} {
		if err := d.Prepare(t.Context(), n.task(t, d, n.shell("true"), block{mode: "host"}), nil); !problem.Is(err, problem.Invalid) {
			t.Errorf("%s without allow_privileged: %v", mode, err)
		}
	}
	n.cfg.Policy.Privileged = true
	d = n.driver(t)
	task := n.task(t, d, n.shell("readlink /proc/self/ns/pid; readlink /proc/self/ns/ipc"), block{"pid_mode": "host", "ipc_mode": "host"})
	start(t, d, task)
	pid, _ := os.Readlink("/proc/self/ns/pid")
	ipc, _ := os.Readlink("/proc/self/ns/ipc")
	if exit := wait(t, d, task); !exit.OK() || output(task, "stdout") != pid+"\n"+ipc+"\n" {
		t.Errorf("exit %+v, stdout %q, want %s and %s", exit, output(task, "stdout"), pid, ipc)
	}
}

func TestCPUMax(t *testing.T) {
	n := newNode(t)
	d := n.driver(t)
	task := n.task(t, d, n.shell("cd /sys/fs/cgroup; cat cpu.max || cat cpu/cpu.cfs_quota_us"), block{"cpu_max_milli": 1500})
	start(t, d, task)
	if wait(t, d, task); !strings.HasPrefix(output(task, "stdout"), "150000") {
		t.Errorf("stdout %q, stderr %q", output(task, "stdout"), output(task, "stderr"))
	}
}
