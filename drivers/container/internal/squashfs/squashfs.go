// Package squashfs converts the SquashFS images of enroot and the SIF images of Apptainer to tar archives for the
// container driver's image store. The images are untrusted, so the kernel never mounts them: sqfs2tar reads a copy,
// without privileges.
package squashfs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
)

const (
	// Program is the converter, from squashfs-tools-ng.
	Program = "sqfs2tar"
	magic   = "hsqs"
	nobody  = 65534
	// maxMemory bounds the converter's address space, which holds the directory tree.
	maxMemory = 4 << 30
	// maxEnv bounds the part of an image that lists its variables, in bytes.
	maxEnv = 256 << 10
	// entryCost is the disk space that an entry takes at least once it is unpacked.
	entryCost = 4096
)

// ErrTooLarge means that an image exceeds Options.MaxBytes.
var ErrTooLarge = errors.New("the image is too large")

// Options configures Convert.
type Options struct {
	// TempDir gets an unnamed copy of the file system.
	TempDir string
	// MaxBytes bounds that copy, the archive and the unpacked files, each.
	MaxBytes int64
}

// Convert writes an image's files to w as a tar archive, and returns its variables as NAME=VALUE.
func Convert(ctx context.Context, image io.ReaderAt, size int64, w io.Writer, o Options) (env []string, _ error) {
	files := io.NewSectionReader(image, 0, size)
	inSIF := isSIF(image)
	if inSIF {
		var err error
		if files, env, err = readSIF(files); err != nil {
			return nil, err
		}
	}
	if !hasAt(files, 0, magic) {
		return nil, errors.New("it is not a SquashFS or SIF image")
	}
	if files.Size() > o.MaxBytes {
		return nil, ErrTooLarge
	}
	private, err := copyOf(ctx, files, o.TempDir)
	if err != nil {
		return nil, err
	}
	defer private.Close()
	err = run(ctx, private, func(archive io.Reader) error {
		environment, err := copyArchive(w, archive, o.MaxBytes)
		if !inSIF {
			env = parseEnvironment(environment)
		}
		return err
	})
	return env, err
}

func hasAt(r io.ReaderAt, offset int64, text string) bool {
	found := make([]byte, len(text))
	_, err := r.ReadAt(found, offset)
	return err == nil && string(found) == text
}

// copyOf returns a file without a name that any user can open again through a descriptor.
func copyOf(ctx context.Context, r io.Reader, dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "berth-squashfs")
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { f.Close() })() // ends the copy
	if err = errors.Join(os.Remove(f.Name()), f.Chmod(0o444)); err == nil {
		_, err = io.Copy(f, r)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// run passes the converter's output to read.
func run(ctx context.Context, image *os.File, read func(io.Reader) error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, because no_new_privs cannot be undone
		err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		if err == nil {
			err = runConfined(ctx, image, read)
		}
		done <- err
	}()
	return <-done
}

// runConfined runs the converter as nobody, without a network or access to other processes.
func runConfined(ctx context.Context, image *os.File, read func(io.Reader) error) error {
	program, err := exec.LookPath(Program)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	messages := &drivers.Head{Max: 300}
	cmd := exec.CommandContext(ctx, "prlimit", fmt.Sprint("--as=", maxMemory), "--core=0", program, "--no-xattr", "/proc/self/fd/3")
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.ExtraFiles = "/", []string{}, messages, []*os.File{image}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Credential: &syscall.Credential{Uid: nobody, Gid: nobody}, Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWIPC,
	}
	archive, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	// The converter has exited or is exiting if its output has ended.
	if err = read(archive); err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		cancel()
		_ = cmd.Wait() // it was killed
		return err
	}
	archive.Close()
	if failed := cmd.Wait(); failed != nil {
		return fmt.Errorf("%s failed (%w): %q", Program, failed, strings.TrimSpace(messages.String()))
	}
	return err
}

// copyArchive copies a tar archive whose size, packed and unpacked, is within limit. It returns the content of
// /etc/environment.
func copyArchive(w io.Writer, r io.Reader, limit int64) (environment []byte, err error) {
	rest, unpacked := &io.LimitedReader{R: r, N: limit}, int64(0)
	stream := io.TeeReader(rest, w)
	for archive := tar.NewReader(stream); err == nil; {
		var h *tar.Header
		if h, err = archive.Next(); err != nil {
			break
		}
		if unpacked += min(h.Size, limit) + entryCost; unpacked > limit { // the size includes the holes of a sparse file
			return nil, ErrTooLarge
		}
		if path.Clean("/"+h.Name) == "/etc/environment" {
			environment, err = io.ReadAll(io.LimitReader(archive, maxEnv))
		}
	}
	if errors.Is(err, io.EOF) {
		_, err = io.Copy(io.Discard, stream) // the padding
	}
	if rest.N == 0 {
		return nil, ErrTooLarge
	}
	return environment, err
}

// parseEnvironment returns the variables of an /etc/environment, where enroot keeps those of the original image.
func parseEnvironment(text []byte) (env []string) {
	for line := range strings.Lines(string(text)) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || name == "" || strings.ContainsAny(name, "# \t") || strings.Contains(line, "\x00") {
			continue
		}
		if n := len(value); n >= 2 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
			value = value[1 : n-1]
		}
		env = append(env, name+"="+value)
	}
	return env
}
