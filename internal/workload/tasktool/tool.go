// Package tasktool is berth-tool, the static program that an agent copies into a task so that sessions, SSH and
// file copies need nothing from the task's image. It has the task's privileges and no others, and whatever it
// reports is as untrusted as the task. See docs/adr/0077-interactive-sessions.md.
//
//	session IDLE_TIMEOUT EPHEMERAL [COMMAND...]   run a session as the task's main process
//	connect                                       connect the standard streams to the session's SSH server
//	pack PATH                                     write an archive of package filecopy
//	unpack PATH NAME                              extract one
//	shell [COMMAND...]                            execute a command, by default a shell
//	hold                                          do nothing until killed
package tasktool

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/filecopy"
)

// Name is the first word of an ExecStart that runs the tool.
const Name = "berth-tool"

// Paths relative to the task's directory.
const (
	// File is the program.
	File = "." + Name
	// WorkDir receives uploads.
	WorkDir = "work"
	// StatusFile holds a Status in JSON.
	StatusFile = stateDir + "/status"
	// UsedFile is touched by the agent when a connection that bypasses the session carries input.
	UsedFile = stateDir + "/used"

	stateDir   = ".berth-session"
	socketFile = stateDir + "/socket"
)

// TaskDir is the task's directory as the exec and container drivers mount it.
const TaskDir = "/local"

// DefaultShell is the session command that selects the best shell that the task has.
const DefaultShell = "$SHELL"

// StartDirVariable names the directory to work in. If the task does not have it, the home directory is used.
// The client sets it in the job, where the prefix BERTH_ is reserved.
const StartDirVariable = "_BERTH_START_DIR"

// Exit codes of the tool itself.
const (
	exitFailure  = 1
	exitNotFound = 127
)

const bufferSize = 256 << 10

// init runs the tool if the program was started under its name. Any program that contains an agent can thus stand
// in for the small build that `make build` embeds.
func init() {
	if len(os.Args) < 2 || filepath.Base(os.Args[0]) != File {
		return
	}
	code, err := run(filepath.Dir(os.Args[0]), os.Args[1], os.Args[2:])
	if err != nil {
		warn(err.Error())
		code = max(code, exitFailure)
	}
	os.Exit(code)
}

func run(dir, verb string, args []string) (code int, err error) {
	if start := os.Getenv(StartDirVariable); start != "" && os.Chdir(start) != nil {
		_ = os.Chdir(os.Getenv("HOME")) // or else the task's working directory applies
	}
	switch {
	case verb == "session" && len(args) >= 2:
		idleTimeout, err := time.ParseDuration(args[0])
		if err != nil {
			return 0, err
		}
		return runSession(dir, idleTimeout, args[1] == "true", args[2:])
	case verb == "connect":
		return 0, connect(dir)
	case verb == "pack" && len(args) == 1:
		return 0, pack(dir, args[0])
	case verb == "unpack" && len(args) == 2:
		return 0, filecopy.Destination{Path: args[0], Name: args[1], KeepLinks: true}.Unpack(bufio.NewReaderSize(os.Stdin, bufferSize), warn)
	case verb == "shell":
		program, args, err := resolve(args)
		if err == nil {
			err = syscall.Exec(program, args, os.Environ())
		}
		return exitNotFound, err
	case verb == "hold":
		for {
			time.Sleep(time.Hour)
		}
	}
	return 0, fmt.Errorf("%s has no command %q with %d arguments", Name, verb, len(args))
}

func warn(message string) { fmt.Fprintln(os.Stderr, message) }

// pack omits the tool's own files.
func pack(dir, path string) error {
	abs, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(os.Stdout, bufferSize)
	source := filecopy.Source{Path: path, Skip: func(name string, _ bool) bool {
		name = filepath.Join(abs, name)
		return name == filepath.Join(dir, File) || name == filepath.Join(dir, stateDir)
	}}
	return errors.Join(source.Pack(out, warn), out.Flush())
}

// connect relays until the session closes the connection. It first waits for a session that is still starting.
func connect(dir string) error {
	if err := os.Chdir(dir); err != nil { // the address of a socket is limited to 107 bytes
		return err
	}
	conn, err := net.Dial("unix", socketFile)
	for deadline := time.Now().Add(Grace); err != nil && !errors.Is(err, os.ErrPermission) && time.Now().Before(deadline); {
		time.Sleep(5 * time.Millisecond)
		conn, err = net.Dial("unix", socketFile)
	}
	if err != nil {
		return fmt.Errorf("cannot connect to the session: %w", err)
	}
	go func() {
		_, _ = io.Copy(conn, os.Stdin)
		_ = conn.(*net.UnixConn).CloseWrite()
	}()
	_, _ = io.Copy(os.Stdout, conn) // SSH detects a truncated stream
	return nil
}

func isShell(command []string) bool {
	return len(command) == 0 || len(command) == 1 && command[0] == DefaultShell
}

// resolve returns the program and the arguments of a command, which may start with DefaultShell or be empty.
func resolve(command []string) (program string, args []string, err error) {
	if len(command) > 0 && command[0] != DefaultShell {
		if program, err = exec.LookPath(command[0]); errors.Is(err, exec.ErrDot) {
			err = nil // the task's own PATH asks for it
		} else if err != nil {
			err = fmt.Errorf("cannot run %q: %w", command[0], errors.Unwrap(err))
		}
		return program, command, err
	}
	for _, shell := range []string{os.Getenv("SHELL"), "bash", "/bin/bash", "sh", "/bin/sh"} {
		if program, err = exec.LookPath(shell); err == nil {
			return program, append([]string{program}, command[min(1, len(command)):]...), nil
		}
	}
	return "", nil, errors.New("the image has no shell; name a program, or use another image")
}
