package lvm

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// hostDir replaces /etc/lvm for Berth's commands, and has a directory for each volume group. Like the
	// daemons, it belongs to the host and not to an agent.
	hostDir    = "/run/berth-lvm"
	scriptFile = hostDir + "/host.sh"
	// The rules must run between device-mapper's and those that probe disks, whose numbers differ in RHEL and Debian.
	rulesFile, lateRulesFile = "/run/udev/rules.d/12-berth-lvm.rules", "/run/udev/rules.d/59-berth-lvm.rules"
	// In a group's directory, deviceFile names the LUN's device, and killedFile exists after the lease was lost.
	deviceFile, killedFile = "device", "killed"
	// checkedFile, in the same directory, has the PID of the last lvmlockd that had the lockspace.
	checkedFile = "lvmlockd-pid"
	// groupFile, in Pool.Dir, names the volume group that the node has joined.
	groupFile = "lvm-group"

	startTimeout = 15 * time.Second
)

//go:embed host.sh
var script string

// lvmConfig lets LVM create device nodes itself if udev has not. A command waits 20 s for the volume group's lock,
// which all nodes want after a failover.
const lvmConfig = `global { use_lvmlockd = 1 lvmlockd_lock_retries = 20 lvmlockctl_kill_command = "/bin/sh ` + scriptFile + ` kill" }
devices { use_devicesfile = 0 hints = "none" issue_discards = 0 }
activation { monitoring = 0 verify_udev_operations = 1 }
backup { backup = 0 archive = 0 }
`

// udevRules keeps the host from probing what guests have stored, and so from activating their LVM or RAID.
// The second pattern is for the decrypted volumes of package stack.
const udevRules = `SUBSYSTEM=="block", KERNEL=="dm-*", ATTR{dm/name}=="berth_*_????????[.-][vtscwx].*|berth-????????????????????????", ` +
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
		hostDir + "/lvm.conf": lvmConfig, scriptFile: script, rulesFile: udevRules, lateRulesFile: udevRules,
		b.file(deviceFile): device + "\n", filepath.Join(b.pool.Dir, groupFile): b.vg,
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
		if text == udevRules {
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
		if err := sanlock.start(ctx, "daemon", "-w", "1", "-e", b.hostName()); err != nil {
			return lockStatus{}, err
		}
	}
	out, err := run(ctx, "sanlock", "client", "status", "-D")
	if err != nil {
		return lockStatus{}, err
	}
	status := parseLockStatus(string(out), b.lockspace())
	if !status.watchdog {
		return status, problem.New(problem.Unavailable, "", "sanlock is running without a watchdog").WithRemedy("run systemctl disable --now sanlock, and Berth starts it")
	}
	if err := lvmlockd.start(ctx, "--gl-type", "sanlock", "--adopt", "1"); err != nil || !status.joined {
		return status, err
	}
	status.orphaned, err = b.orphaned(ctx)
	return status, err
}

// orphaned reports whether lvmlockd lacks the lockspace. It asks each process only once, because the answer lists all locks.
func (b *Backend) orphaned(ctx context.Context) (bool, error) {
	pid, _ := os.ReadFile(lvmlockd.pidFile)
	if checked, _ := os.ReadFile(b.file(checkedFile)); string(checked) == string(pid) {
		return false, nil
	}
	out, err := run(ctx, "lvmlockctl", "--info")
	if err != nil || !strings.Contains(string(out), " "+b.lockspace()+"\n") {
		return err == nil, err
	}
	return false, os.WriteFile(b.file(checkedFile), pid, 0o600)
}

// hostName identifies the host in its lease. sanlock takes over a lease of the same name without waiting. That suits
// a host that has rebooted, but not another machine that runs a copy of its disk.
func (b *Backend) hostName() string {
	machine, _ := os.ReadFile("/sys/class/dmi/id/product_uuid") // some machines have none
	return fmt.Sprintf("%.30s.%s", notInTag.ReplaceAllString(b.pool.NodeName, "_"), shortHash(b.pool.NodeID+string(machine)))
}

func (b *Backend) lockspace() string { return "lvm_" + b.vg }

// lockStatus is the state of sanlock and of one lockspace.
type lockStatus struct {
	watchdog bool
	host     string
	// lease locates the host's lease. It is set while the host joins, has joined or leaves the lockspace.
	lease  string
	joined bool
	// orphaned is set if lvmlockd was restarted, and has not adopted the lockspace.
	orphaned bool
}

// parseLockStatus reads the output of "sanlock client status -D": objects with indented fields.
func parseLockStatus(text, lockspace string) (s lockStatus) {
	ours := false
	for line := range strings.Lines(text) {
		switch field := strings.TrimSpace(line); {
		case !strings.HasPrefix(line, " "):
			if ours = strings.HasPrefix(line, "s "+lockspace+":"); ours {
				s.lease = strings.Fields(line)[1]
			} else if name, ok := strings.CutPrefix(field, "daemon "); ok {
				s.host = name
			}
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

// parseLeaseHolder returns the host in the output of "sanlock direct read_leader", or "" if the lease is free.
func parseLeaseHolder(text string) (host string) {
	for line := range strings.Lines(text) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); {
		case key == "resource_name":
			host = value
		case key == "timestamp" && value == "0":
			return ""
		}
	}
	return host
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
	return errors.Join(os.RemoveAll(rulesFile), os.RemoveAll(lateRulesFile), os.RemoveAll(hostDir))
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
