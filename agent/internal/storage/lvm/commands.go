package lvm

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

const (
	// The modes of activation.
	shared, exclusive = "-asy", "-aey"
	// skipLock changes an LV that other hosts have active. The volume group's lock still applies.
	skipLock = "--lockopt=skiplv"
)

// run is like storage.Run, but the program outlives ctx and the agent. LVM must not be killed between taking
// a lock and using it, or while it has suspended a device.
func run(ctx context.Context, program string, args ...string) (out []byte, _ error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err := storage.Need(program); err != nil {
		return nil, err
	}
	defer storage.Failpoint()
	result := make(chan []byte, 1)
	err := storage.Abandonable(ctx, func() error {
		var files [2]*os.File // a pipe would break with the agent
		for i := range files {
			fd, err := unix.MemfdCreate("output", unix.MFD_CLOEXEC)
			if err != nil {
				return err
			}
			files[i] = os.NewFile(uintptr(fd), "output")
			defer files[i].Close()
		}
		text := func(f *os.File) []byte {
			data, _ := io.ReadAll(io.NewSectionReader(f, 0, 1<<30)) // from memory
			return data
		}
		cmd := exec.Command(program, args...)
		cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = files[0], files[1], &syscall.SysProcAttr{Setsid: true}
		cmd.Env = append(os.Environ(), "LC_ALL=C", "LVM_SYSTEM_DIR="+hostDir)
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s: %s (%w)", program, complaint(string(text(files[1]))), err)
		}
		result <- text(files[0])
		return nil
	})
	if err != nil {
		return nil, err
	}
	return <-result, nil
}

// complaint joins the lines of LVM's error output, of which the first usually has the cause.
func complaint(stderr string) string {
	var lines []string
	for line := range strings.Lines(stderr) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "WARNING:") && !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return fmt.Sprintf("%.500s", strings.Join(lines, " "))
}

// runLVM runs a command that sees only one device. host.sh has the same filter.
func runLVM(ctx context.Context, device string, hostID uint32, command string, args ...string) ([]byte, error) {
	config := fmt.Sprintf(`devices{filter=["a|^%s$|","r|.*|"]} local{host_id=%d}`, device, hostID)
	return run(ctx, "lvm", append([]string{command, "--config", config}, args...)...)
}

func (b *Backend) output(ctx context.Context, command string, args ...string) ([]byte, error) {
	device, _, err := b.lunDevice()
	if err != nil {
		return nil, err
	}
	out, err := runLVM(ctx, device, b.pool.HostID, command, args...)
	if storage.ExitCode(err) > 0 { // usually temporary, as when another host has a lock
		return nil, problem.New(problem.Unavailable, "", "%w", err)
	}
	return out, err
}

func (b *Backend) lvm(ctx context.Context, command string, args ...string) error {
	_, err := b.output(ctx, command, args...)
	return err
}

// read returns the volume group. It takes no lock, because a change of the metadata is atomic.
func (b *Backend) read(ctx context.Context) (*group, error) {
	out, err := b.output(ctx, "vgs", "--nolocking", "--all", "--reportformat=json", "--units=b", "--nosuffix", "--options="+groupFields, b.vg)
	if err != nil {
		return nil, err
	}
	return parseGroup(out)
}

func (b *Backend) ref(name string) string  { return b.vg + "/" + name }
func (b *Backend) path(name string) string { return "/dev/" + b.ref(name) }

func inBytes(n int64) string { return strconv.FormatInt(n, 10) + "b" }

// create adds an LV that is active with an exclusive lock, and holds old data.
func (b *Backend) create(ctx context.Context, name string, bytes int64, tags ...string) error {
	args := []string{exclusive, "--type=linear", "--zero=n", "--wipesignatures=n", "--size", inBytes(bytes), "--name", name, b.vg}
	for _, text := range tags {
		args = append(args, "--addtag", text)
	}
	return b.lvm(ctx, "lvcreate", args...)
}

// remove deletes an LV, unless any host uses it.
func (b *Backend) remove(ctx context.Context, name string) error {
	if !strings.HasPrefix(name, kindWriter+".") {
		b.release(ctx, name) // a shared lock that a crash has left would conflict
	} else if findDevice(b.windowName(name)) != "" { // a window does not hold its writer open
		return problem.New(problem.Unavailable, "", "the volume is open on this host")
	}
	return b.lvm(ctx, "lvremove", "--yes", b.ref(name))
}

// erase is like remove, but first returns the space of a volume or snapshot to a thin LUN. LVM's issue_discards
// would do that with the volume group's lock, which every attachment and fence needs.
func (b *Backend) erase(ctx context.Context, l *lv) error {
	if l.kind() == kindSnapshot {
		unlock, err := locks.Lock(ctx, b.path(l.name))
		if err != nil {
			return err
		}
		defer unlock()
	}
	if b.release(ctx, l.name); b.device(l.name) != "" {
		return problem.New(problem.Conflict, "", "a workload, a backup or a copy on node %s is using it", b.pool.NodeName).WithRemedy("try again when that has finished")
	}
	if b.device(lockLV).attribute("queue/discard_max_bytes") != "0" {
		defer b.release(ctx, l.name)
		if err := b.activate(ctx, l, exclusive); err != nil {
			return err
		}
		if err := b.setTag(ctx, l, tagState, stateDeleting); err != nil {
			return err
		}
		if _, err := storage.Run(ctx, "blkdiscard", "--force", "--step=1GiB", b.path(l.name)); err != nil {
			b.pool.Log.Warn("cannot discard a logical volume", "volume", b.ref(l.name), "error", err)
		}
	}
	return b.lvm(ctx, "lvremove", "--yes", b.ref(l.name))
}

// setTag replaces the value of a tag. An empty value removes it.
func (b *Backend) setTag(ctx context.Context, l *lv, key, value string) error {
	old, args := l.tags[key], []string{skipLock, b.ref(l.name)}
	if tag(key, old) == tag(key, value) {
		return nil
	}
	if old != "" {
		args = append(args, "--deltag", key+"="+old)
	}
	if value != "" {
		args = append(args, "--addtag", tag(key, value))
	}
	err := b.lvm(ctx, "lvchange", args...)
	if err == nil {
		l.tags[key] = value
	}
	return err
}

// activate locks an LV, and gives it a device of its current size.
func (b *Backend) activate(ctx context.Context, l *lv, mode string) error {
	if err := b.lvm(ctx, "lvchange", mode, b.ref(l.name)); err != nil || b.device(l.name).bytes() >= l.bytes {
		return err
	}
	return b.lvm(ctx, "lvchange", "--refresh", b.ref(l.name)) // another host has extended it
}

// release deactivates an LV without windows, and deletes a writer without its window. The next probe repeats it after a failure.
func (b *Backend) release(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	var err error
	switch d := b.device(name); {
	case d == "" || len(d.holders()) > 0:
	case !strings.HasPrefix(name, kindWriter+"."):
		err = b.lvm(ctx, "lvchange", "-an", b.ref(name))
	case findDevice(b.windowName(name)) == "":
		err = b.remove(ctx, name)
	}
	if err != nil {
		b.pool.Log.Warn("cannot release a logical volume", "volume", b.ref(name), "error", err)
	}
}
