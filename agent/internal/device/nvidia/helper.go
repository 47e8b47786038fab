package nvidia

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/device/gpuwire"
)

const (
	helperName  = "berth-device-nvidia"
	exitTimeout = 5 * time.Second
	maxResponse = 4 << 20
)

var errAbsent = errors.New("NVML is not installed")

// helper runs berth-device-nvidia. It is not safe for concurrent use.
type helper struct {
	driverRoot string
	timeout    time.Duration

	socket  *os.File // nil while stopped
	process *os.Process
	exited  chan struct{}
}

// command returns the helper next to the agent's binary or in $PATH.
func (h *helper) command() (*exec.Cmd, error) {
	self, _ := os.Executable()
	path, err := exec.LookPath(filepath.Join(filepath.Dir(self), helperName))
	if err != nil {
		if path, err = exec.LookPath(helperName); err != nil {
			return nil, errAbsent
		}
	}
	if h.driverRoot == "/" {
		return exec.Command(path), nil
	}
	for _, dir := range libraryDirs {
		if library := filepath.Join(h.driverRoot, dir, "libnvidia-ml.so.1"); exists(library) {
			return exec.Command(path, "-library", library), nil
		}
	}
	return nil, errAbsent
}

func (h *helper) start() error {
	if !h.stop() {
		return fmt.Errorf("%s is stuck in the kernel driver", helperName)
	}
	cmd, err := h.command()
	if err != nil {
		return err
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), helperName), os.NewFile(uintptr(fds[1]), helperName)
	defer theirs.Close()
	cmd.ExtraFiles, cmd.Stderr = []*os.File{theirs}, os.Stderr
	if err := cmd.Start(); err != nil {
		ours.Close()
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
	h.socket, h.process, h.exited = ours, cmd.Process, exited
	return nil
}

// stop kills the helper and reports whether it has exited.
func (h *helper) stop() bool {
	if h.process == nil {
		return true
	}
	h.socket.Close()
	h.socket = nil
	_ = h.process.Kill()
	select {
	case <-h.exited:
		h.process = nil
		return true
	case <-time.After(exitTimeout):
		return false
	}
}

// call starts the helper if needed, and stops it after any error.
func (h *helper) call(ctx context.Context, request gpuwire.Request) (*gpuwire.Response, error) {
	if h.socket == nil {
		if err := h.start(); err != nil {
			return nil, err
		}
	}
	socket, response := h.socket, &gpuwire.Response{}
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	err := errors.Join(socket.SetDeadline(time.Now().Add(h.timeout)), json.NewEncoder(socket).Encode(request))
	if err == nil {
		err = json.NewDecoder(io.LimitReader(socket, maxResponse)).Decode(response)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("no response within %v", h.timeout)
	case err != nil:
		err = fmt.Errorf("%s failed: %w", helperName, err)
	case response.Absent:
		err = errAbsent
	case response.InitError != "":
		err = errors.New(response.InitError)
	default:
		return response, nil
	}
	h.stop()
	return nil, err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
