// Package reader runs berth-reader, the embedded program that reads Compose files and workbooks. Their libraries
// would otherwise be initialized by every berth process (docs/adr/0018).
package reader

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/heaplimit"
	"github.com/berthd/berth/internal/lib/memfd"
)

const name = "berth-reader"

// The formats, which are the program's only argument.
const (
	Compose  = "compose"
	Workbook = "workbook"
)

type request[Q any] struct {
	Input     Q
	HeapLimit uint64
}

type response[R any] struct {
	Result R
	Error  string
}

// Serve answers one request on the standard streams.
func Serve[Q, R any](read func(Q) (R, error)) error {
	var q request[Q]
	if err := gob.NewDecoder(os.Stdin).Decode(&q); err != nil {
		return err
	}
	if q.HeapLimit > 0 {
		heaplimit.Set(q.HeapLimit)
	}
	result, err := read(q.Input)
	r := response[R]{Result: result}
	if err != nil {
		r.Error = err.Error()
	}
	return gob.NewEncoder(os.Stdout).Encode(r)
}

// Call passes input to the program. Of the format's error, only the text remains. If the program exceeds this
// process's heaplimit, both exit.
func Call[R, Q any](ctx context.Context, format string, input Q) (R, error) {
	var in, out bytes.Buffer
	var r response[R]
	err := gob.NewEncoder(&in).Encode(request[Q]{input, heaplimit.Current()})
	if err == nil {
		err = run(ctx, format, &in, &out)
	}
	if err == nil {
		err = gob.NewDecoder(&out).Decode(&r)
	}
	if err != nil {
		return r.Result, fmt.Errorf("running the embedded program %s: %w", name, err)
	} else if r.Error != "" {
		return r.Result, errors.New(r.Error)
	}
	return r.Result, nil
}

func run(ctx context.Context, format string, in, out *bytes.Buffer) error {
	program, err := memfd.Executable(name, embedded)
	if err != nil {
		if program, err = temporaryCopy(); err != nil {
			return err
		}
	}
	cmd := exec.CommandContext(ctx, "/proc/self/fd/3", format)
	cmd.Args[0], cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = name, in, out, os.Stderr, []*os.File{program}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // the signal is sent when this thread exits
	err = cmd.Run()
	runtime.UnlockOSThread()
	if cmd.ProcessState.ExitCode() == heaplimit.ExitCode {
		os.Exit(heaplimit.ExitCode)
	}
	return errors.Join(err, program.Close())
}

// temporaryCopy returns a deleted file with the program, for hosts that do not execute memfds.
// Such hosts often mount /tmp with noexec too.
func temporaryCopy() (*os.File, error) {
	self, _ := os.Executable()
	programs, _ := filepath.Split(self)
	var failures []string
	for _, dir := range []string{os.TempDir(), os.Getenv("BERTH_DATA_DIR"), os.Getenv("HOME"), programs} {
		if dir == "" {
			continue
		}
		f, err := copyTo(dir)
		if err == nil {
			return f, nil
		}
		failures = append(failures, err.Error())
	}
	return nil, fmt.Errorf("it needs vm.memfd_noexec below 2, or a writable directory without noexec: %s", strings.Join(failures, "; "))
}

func copyTo(dir string) (*os.File, error) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) == nil && fs.Flags&unix.ST_NOEXEC != 0 {
		return nil, fmt.Errorf("%s is mounted with noexec", dir)
	}
	f, err := os.CreateTemp(dir, name)
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(embedded)
	if err = errors.Join(err, f.Chmod(0o700), f.Close()); err != nil {
		return nil, err
	}
	return os.Open(f.Name())
}
