package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// FreezeTimeout is the longest time for which a filesystem stays frozen.
const FreezeTimeout = 5 * time.Minute

// freezeScript keeps a filesystem frozen until its input is closed or the time is up. It therefore
// thaws the filesystem even if the agent is killed or hangs.
const freezeScript = `trap '' HUP INT TERM PIPE
fsfreeze --freeze "$0" || exit
echo; timeout -s KILL "$1" cat; status=$?
fsfreeze --unfreeze "$0" && exit $status`

// Frozen calls do while the filesystem is consistent on its device and accepts no writes. It fails
// if the filesystem was thawed before do returned. A directory cannot be frozen.
func (s *Stack) Frozen(ctx context.Context, do func(context.Context) error) error {
	if s.ReadOnly || s.Directory || storage.MountAt(s.Mountpoint()) == nil {
		return do(ctx)
	}
	var stderr strings.Builder
	cmd := exec.Command("/bin/sh", "-c", freezeScript, s.Mountpoint(), strconv.Itoa(int(FreezeTimeout.Seconds())+10))
	cmd.Stderr, cmd.SysProcAttr = &stderr, &syscall.SysProcAttr{Setsid: true}
	hold, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	defer hold.Close()
	frozen, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	if _, err := io.ReadFull(frozen, make([]byte, 1)); err != nil {
		_ = cmd.Wait()
		return fmt.Errorf("freezing the filesystem: %s", strings.TrimSpace(stderr.String()))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, FreezeTimeout, problem.New(problem.Timeout, "", "the filesystem was frozen for %v, and the copy has not finished", FreezeTimeout).
		WithRemedy("stop the volume's tasks, or use a pool with reflinks or on RBD"))
	defer cancel()
	defer context.AfterFunc(ctx, func() { hold.Close() })() // do may hang with the pool
	err = errors.Join(do(ctx), context.Cause(ctx))
	hold.Close()
	if failure := cmd.Wait(); failure != nil {
		s.Thaw()
		return errors.Join(err, fmt.Errorf("the filesystem did not stay frozen: %s (%w)", strings.TrimSpace(stderr.String()), failure))
	}
	return err
}

// Thaw resumes the filesystem if it is frozen.
func (s *Stack) Thaw() {
	const fithaw = 0xc0045878
	if storage.MountAt(s.Mountpoint()) == nil {
		return
	}
	if fd, err := unix.Open(s.Mountpoint(), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
		_ = unix.IoctlSetInt(fd, fithaw, 0)
		unix.Close(fd)
	}
}
