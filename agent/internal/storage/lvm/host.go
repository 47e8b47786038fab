package lvm

import (
	"context"
	_ "embed"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/atomicfile"
	"github.com/berthd/berth/internal/delay"
	"github.com/berthd/berth/problem"
)

const (
	// hostDir replaces /etc/lvm for Berth's commands, and has a directory for each volume group. Like the
	// daemons, it belongs to the host and not to an agent.
	hostDir    = "/run/berth-lvm"
	scriptFile = hostDir + "/host.sh"
	rulesFile  = "/run/udev/rules.d/12-berth-lvm.rules"
	// In a group's directory, deviceFile names the LUN's device, and killedFile exists after the lease was lost.
	deviceFile, killedFile = "device", "killed"
	// groupFile, in Pool.Dir, names the volume group that the node has joined.
	groupFile = "lvm-group"

	startTimeout = 15 * time.Second
)

//go:embed host.sh
var script string

// lvmConfig lets LVM create device nodes itself if udev has not.
const lvmConfig = `global { use_lvmlockd = 1 lvmlockctl_kill_command = "/bin/sh ` + scriptFile + ` kill" }
devices { use_devicesfile = 0 hints = "none" issue_discards = 1 }
activation { monitoring = 0 verify_udev_operations = 1 }
backup { backup = 0 archive = 0 }
`

// udevRules keeps the host from probing what guests have stored, and so from activating their LVM or RAID.
const udevRules = `SUBSYSTEM=="block", KERNEL=="dm-*", ATTR{dm/name}=="berth_*_????????[.-][vtscwx].*", ` +
	`ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}="1", OPTIONS:="nowatch"` + "\n"

// lockDaemon is a program that puts itself in the background.
type lockDaemon struct{ name, socket, pidFile string }

var (
	wdmd     = lockDaemon{"wdmd", "/run/wdmd/wdmd.sock", "/run/wdmd/wdmd.pid"}
	sanlock  = lockDaemon{"sanlock", "/run/sanlock/sanlock.sock", "/run/sanlock/sanlock.pid"}
	lvmlockd = lockDaemon{"lvmlockd", "/run/lvm/lvmlockd.socket", "/run/lvmlockd.pid"}
)

func (d lockDaemon) running() bool {
	c, err := net.DialTimeout("unix", d.socket, time.Second)
	if err != nil {
		return errors.Is(err, syscall.EAGAIN) // it is busy
	}
	c.Close()
	return true
}

// marker exists if Berth has started the daemon.
func (d lockDaemon) marker() string { return filepath.Join(hostDir, d.name+".started") }

// start uses a daemon that is running, which may be the operator's.
func (d lockDaemon) start(ctx context.Context, args ...string) error {
	if d.running() {
		return nil
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(d.socket), 0o755), os.WriteFile(d.marker(), nil, 0o600)); err != nil {
		return err
	}
	if _, err := run(ctx, d.name, args...); err != nil {
		return err
	}
	if !delay.Poll(ctx, startTimeout, d.running) {
		return problem.New(problem.Unavailable, "", "%s did not start", d.name).WithRemedy("see its messages in the system log")
	}
	return nil
}

// stop ends a daemon that Berth has started. The daemons ignore the signal while they have lockspaces.
func (d lockDaemon) stop(ctx context.Context) bool {
	if _, err := os.Stat(d.marker()); err != nil || !d.running() {
		return true
	}
	text, _ := os.ReadFile(d.pidFile)
	pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return pid > 1 && syscall.Kill(pid, syscall.SIGTERM) == nil && delay.PollEvery(ctx, 200*time.Millisecond, startTimeout, func() bool { return !d.running() })
}

func (b *Backend) file(name string) string { return filepath.Join(hostDir, b.vg, name) }

// writeFiles creates or repairs the host's files.
func (b *Backend) writeFiles(ctx context.Context, device string) error {
	for path, text := range map[string]string{
		hostDir + "/lvm.conf": lvmConfig, scriptFile: script, rulesFile: udevRules, b.file(deviceFile): device + "\n", filepath.Join(b.pool.Dir, groupFile): b.vg,
	} {
		if old, _ := os.ReadFile(path); string(old) == text {
			continue
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
			return err
		}
		if err := atomicfile.Write(path, []byte(text), 0o644, atomicfile.NoSync); err != nil {
			return err
		}
		if path == rulesFile {
			_, _ = storage.Run(ctx, "udevadm", "control", "--reload") // udev may not be running
		}
	}
	return nil
}

// startDaemons returns sanlock's status. It refuses a sanlock that would let a hung host write after its lease.
func (b *Backend) startDaemons(ctx context.Context) (lockStatus, error) {
	unlock, err := locks.Lock(ctx, hostDir)
	if err != nil {
		return lockStatus{}, err
	}
	defer unlock()
	if !sanlock.running() {
		if _, err := os.Stat("/dev/watchdog"); err != nil {
			_, _ = storage.Run(ctx, "modprobe", "softdog") // wdmd fails without a device
		}
		if err := wdmd.start(ctx, "-G", "root"); err != nil {
			return lockStatus{}, problem.New(problem.Unavailable, "", "cannot use the watchdog: %s", problem.From(err).Reason).
				WithRemedy("load the driver of a watchdog that no other program uses, such as systemd with RuntimeWatchdogSec")
		}
		// With the same name, a rebooted host need not wait for its old lease.
		if err := sanlock.start(ctx, "daemon", "-w", "1", "-e", b.pool.NodeID); err != nil {
			return lockStatus{}, err
		}
	}
	out, err := run(ctx, "sanlock", "client", "status", "-D")
	if err != nil {
		return lockStatus{}, err
	}
	status := parseLockStatus(string(out), b.vg)
	if !status.watchdog {
		return status, problem.New(problem.Unavailable, "", "sanlock is running without a watchdog").WithRemedy("run systemctl disable --now sanlock, and Berth starts it")
	}
	return status, lvmlockd.start(ctx, "--gl-type", "sanlock", "--adopt", "1")
}

// lockStatus is the state of sanlock and of one lockspace.
type lockStatus struct {
	watchdog bool
	// known is set while the host joins, has joined or leaves the lockspace.
	known, joined bool
}

// parseLockStatus reads the output of "sanlock client status -D": objects with indented fields.
func parseLockStatus(text, vg string) (s lockStatus) {
	ours := false
	for line := range strings.Lines(text) {
		switch field := strings.TrimSpace(line); {
		case !strings.HasPrefix(line, " "):
			ours = strings.HasPrefix(line, "s lvm_"+vg+":")
			s.known = s.known || ours
		case field == "use_watchdog=1":
			s.watchdog = true
		case ours && field == "list=spaces":
			s.joined = true
		case ours && (field == "renew_fail=1" || field == "space_dead=1"):
			s.joined = false
		}
	}
	return s
}

func keeperOf(vg string) storage.Daemon { return storage.Daemon(filepath.Join(hostDir, vg, "keeper")) }

// startKeeper starts the process that obeys fences, even if the agent is stopped or hangs.
func (b *Backend) startKeeper(ctx context.Context) error {
	unlock, err := locks.Lock(ctx, b.vg)
	if err != nil {
		return err
	}
	defer unlock()
	keeper := keeperOf(b.vg)
	if keeper.RotateLog(); keeper.Running() {
		return nil
	}
	return keeper.Start(ctx, "/", startTimeout, func() bool { return true }, "/bin/sh", scriptFile, "keep", b.vg)
}

// Leave undoes the probes of the pool that has the directory dir, unless volumes are attached. It does nothing for
// other types of pools.
func Leave(ctx context.Context, dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, groupFile))
	vg := string(text)
	if err != nil || len(devices(vg+".")) > 0 {
		return nil
	}
	unlock, err := locks.Lock(ctx, hostDir)
	if err != nil {
		return err
	}
	defer unlock()
	if len(devices(vg)) > 0 {
		if err := dropLocks(ctx, vg); err != nil {
			return err
		}
	}
	if err := errors.Join(keeperOf(vg).Stop(ctx, startTimeout), os.RemoveAll(filepath.Join(hostDir, vg))); err != nil {
		return err
	}
	if others, _ := filepath.Glob(hostDir + "/*/" + deviceFile); len(others) > 0 || !lvmlockd.stop(ctx) || !sanlock.stop(ctx) || !wdmd.stop(ctx) {
		return nil // the daemons serve other volume groups
	}
	return errors.Join(os.RemoveAll(rulesFile), os.RemoveAll(hostDir))
}

// dropLocks removes a volume group's LVs from this host, and leaves its lockspace. It needs no access to the LUN.
func dropLocks(ctx context.Context, vg string) error {
	if _, err := run(ctx, "sh", scriptFile, "kill", vg); err != nil {
		return err
	}
	_, _ = run(ctx, "lvmlockctl", "--drop", vg) // fails without a lockspace; the removal below fails with one
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	if name := vg + "-" + lockLV; findDevice(name) != "" {
		_, err := run(ctx, "dmsetup", "remove", "--verifyudev", "--retry", name)
		return err
	}
	return nil
}
