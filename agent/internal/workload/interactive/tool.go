// Package interactive is the agent's side of package tasktool: it installs the tool in a task's directory, and
// makes it the main process of a session.
package interactive

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/problem"
)

// ToolPath is the tool's path in a task.
const ToolPath = tasktool.TaskDir + "/" + tasktool.File

// DebugToolPath is the tool's path in a debug container.
const DebugToolPath = debugDir + "/" + tasktool.File

const (
	debugDir = "/.berth"
	// forkTimeout limits the wait for a lock that the task could also hold.
	forkTimeout = 2 * time.Second
)

// Supports reports whether the tasks of a driver can run the tool.
func Supports(driver string) bool { return driver == "exec" || driver == "container" }

// Install copies the tool into a task's directory, unless it is there. A copy, unlike a link or a mount, keeps the
// node's program out of the task's reach.
func Install(taskDir string) error {
	if err := install(taskDir); err != nil {
		return problem.New(problem.Unavailable, "", "cannot copy %s into the task's directory: %w", tasktool.Name, err)
	}
	return nil
}

// ForDebug returns a copy of a task that also mounts the tool at DebugToolPath. The task can replace the tool in its
// own directory, and a debug container may run as a more privileged user.
func ForDebug(task *drivers.Task) (*drivers.Task, error) {
	dir := filepath.Join(task.Dirs.State, "tool")
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	if err := os.Chmod(dir, 0o755); err != nil { // override the umask
		return nil, err
	}
	t := *task
	// The last mounts can be shared directories, which the driver recognizes by their position.
	t.Mounts = append([]drivers.Mount{{Source: dir, Destination: debugDir, ReadOnly: true}}, t.Mounts...)
	return &t, Install(dir)
}

func install(taskDir string) error {
	var program io.ReadSeeker = strings.NewReader(embedded)
	if embedded == "" {
		self, err := os.Open("/proc/self/exe")
		if err != nil {
			return err
		}
		defer self.Close()
		program = self
	}
	size, err := program.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = program.Seek(0, io.SeekStart)
	}
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(taskDir)
	if err != nil {
		return err
	}
	defer root.Close()
	if info, err := root.Lstat(tasktool.File); err == nil && info.Mode() == 0o555 && info.Size() == size {
		return nil
	}
	temp := tasktool.File + "-" + rand.Text()
	if err = writeProgram(root, temp, program); err == nil {
		err = root.Rename(temp, tasktool.File)
	}
	if err != nil {
		_ = root.Remove(temp) // it may not exist
	}
	return err
}

// writeProgram returns once the file can be executed. A child that another goroutine forks meanwhile keeps it open
// for writing until its exec, and with it the lock.
func writeProgram(root *os.Root, name string, program io.Reader) error {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o500)
	if err != nil {
		return err
	}
	waiter, err := os.Open(fmt.Sprint("/proc/self/fd/", f.Fd())) // the task can replace the name
	if err != nil {
		return errors.Join(err, f.Close())
	}
	defer waiter.Close()
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) // without the lock, the wait is skipped
	_, err = io.Copy(f, program)
	if err = errors.Join(err, f.Chmod(0o555), f.Close()); err != nil {
		return err
	}
	for deadline := time.Now().Add(forkTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if !errors.Is(syscall.Flock(int(waiter.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
			break
		}
	}
	return nil
}
