//go:build linux

package stepd

import (
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// loginTimeout limits the user's profile.
const loginTimeout = 2 * time.Minute

// shellVariables describe the login shell's process instead of the user's settings.
var shellVariables = []string{"PWD", "OLDPWD", "SHLVL", "_"}

// saveEnvironment writes this process's variables to a file, separated by NUL bytes.
func saveEnvironment(file string) int {
	if err := os.WriteFile(file, []byte(strings.Join(os.Environ(), "\x00")), 0o600); err != nil {
		return fail(err.Error())
	}
	return 0
}

// loginEnvironment returns the variables of a login shell that starts with those of the task. It tries the submitter's
// shell, which the node may lack, and then the usual ones. save is a command that acts like saveEnvironment.
func loginEnvironment(submitter, task []string, save, file string, timeout time.Duration) ([]string, error) {
	defer os.Remove(file)
	for _, shell := range []string{valueOf(submitter, "SHELL"), "/bin/bash", "/bin/sh"} {
		if !runLoginShell(shell, save+" "+file, task, timeout) {
			return nil, errors.New("the profile did not finish in " + timeout.String())
		}
		if data, err := os.ReadFile(file); err == nil {
			return slices.DeleteFunc(strings.Split(string(data), "\x00"), func(entry string) bool {
				name, _, _ := strings.Cut(entry, "=")
				return name == "" || slices.Contains(shellVariables, name)
			}), nil
		}
	}
	return nil, errors.New("no login shell could be started, or the profile exits")
}

// runLoginShell runs a command without input or output. It returns false after killing a shell that took too long.
func runLoginShell(shell, command string, env []string, timeout time.Duration) bool {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return true
	}
	defer null.Close()
	home := valueOf(env, "HOME")
	if syscall.Access(home, 1) != nil { // X_OK
		home = ""
	}
	// Every shell takes a name that starts with a hyphen as the request for a login.
	pid, err := syscall.ForkExec(shell, []string{"-" + shell[strings.LastIndexByte(shell, '/')+1:], "-c", command}, &syscall.ProcAttr{
		Dir: home, Env: env, Files: []uintptr{null.Fd(), null.Fd(), null.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		return true
	}
	limit := time.AfterFunc(timeout, func() { _ = syscall.Kill(-pid, syscall.SIGKILL) })
	for err = syscall.EINTR; errors.Is(err, syscall.EINTR); {
		_, err = syscall.Wait4(pid, nil, 0, nil)
	}
	return limit.Stop()
}

func valueOf(env []string, name string) string {
	for _, entry := range env {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}
