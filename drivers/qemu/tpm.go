package qemu

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// startTPM starts swtpm in the VM's cgroup. swtpm exits when QEMU disconnects. boots is false if the state comes
// with a migration or with saved memory, in which case swtpm replaces the files instead of reading them.
func (d *Driver) startTPM(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig, group *cgroup.Group, user hostUser, boots bool) (err error) {
	if !c.GetTpm() {
		return nil
	}
	dir := stateDir(t.Dirs.State)
	state := filepath.Join(homeDir(t), tpmDir)
	owner := -1 // on shared storage, the source of a migration still needs the files
	if boots {
		owner = int(user.UID)
	}
	opened, err := shareTPMState(state, owner)
	if err != nil {
		return unavailable("preparing the TPM state directory", err)
	}
	defer opened.Close()
	program, err := exec.LookPath("swtpm")
	if err != nil {
		return problem.New(problem.Invalid, "config.tpm", "swtpm is not installed on the node").WithRemedy("%s", distro.Remedy(distro.SWTPM))
	}
	_ = os.Remove(dir.path(machine.TPMSocket)) // left by an earlier swtpm
	// swtpm leaves root before it creates its socket, but reads no state until QEMU connects.
	if err := os.Chmod(string(dir), os.ModeSticky|0o733); err != nil {
		return unavailable("preparing swtpm's socket", err)
	}
	defer func() {
		if restoreErr := os.Chmod(string(dir), 0o700); err == nil {
			err = restoreErr
		}
	}()
	p, err := start(dir, group, []*os.File{opened}, 0, program, []string{
		"socket", "--tpm2", "--tpmstate", "dir=/proc/self/fd/3,mode=0666", "--ctrl", "type=unixio,mode=0600,path=" + machine.TPMSocket, "--terminate",
		"--runas", strconv.Itoa(int(user.UID)),
	})
	if err != nil {
		return unavailable("starting swtpm", err)
	}
	for !tpmSocketReady(dir.path(machine.TPMSocket)) {
		select {
		case <-p.done:
			return explainAppArmor(problem.New(problem.Unavailable, "config.tpm", "swtpm failed to start: %s", cmp.Or(dir.logTail(), p.exitStatus())), dir, state)
		case <-time.After(2 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// tpmSocketReady reports whether swtpm has set its socket's mode, which is its last use of the directory.
func tpmSocketReady(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().Perm() == 0o600
}

// tpmLock is the file that swtpm locks in its state directory. swtpm would create it for its own user only.
const tpmLock = ".lock"

// shareTPMState opens the directory of the TPM's state for swtpm, which replaces the files in it. Its modes admit any
// user, because both sides of a migration on shared storage use it at once, under different IDs. Only root can enter its
// parent, so the descriptor is the only way in. The files get an owner unless that is -1, because swtpm changes the mode of
// every file that it reads.
func shareTPMState(dir string, owner int) (*os.File, error) {
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o777)); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	names := []string{tpmLock}
	for _, e := range entries {
		if isStateFile(tpmDir + "/" + e.Name()) {
			names = append(names, e.Name())
		}
	}
	for _, name := range names {
		flag := os.O_RDONLY
		if name == tpmLock {
			flag |= os.O_CREATE
		}
		f, err := openRegular(filepath.Join(dir, name), flag)
		if err == nil {
			err = errors.Join(f.Chmod(0o666), f.Chown(owner, -1), f.Close())
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the other side of a migration renames files
			return nil, err
		}
	}
	return os.Open(dir)
}

// openRegular opens a file that swtpm could have replaced with a link to one of the host's files, or with a FIFO.
func openRegular(path string, flag int) (*os.File, error) {
	f, err := os.OpenFile(path, flag|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// readRegular returns the content of a file of openRegular.
func readRegular(path string) ([]byte, error) {
	f, err := openRegular(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, maxVMState+1))
	if len(content) > maxVMState {
		return nil, fmt.Errorf("%s exceeds %d MiB", path, maxVMState>>20)
	}
	return content, err
}
