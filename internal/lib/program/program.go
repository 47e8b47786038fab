// Package program finds Berth's programs, which are installed together and start each other.
package program

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"github.com/berthd/berth/problem"
)

// Name is the file name of a program.
type Name string

// The programs.
const (
	Client Name = "berth"
	Daemon Name = "berthd"
	Tools  Name = "berth-tools"
)

// Sibling returns the program's path if it is in the directory of the running executable.
func (n Name) Sibling() (path string, ok bool) {
	path, err := exec.LookPath(filepath.Join(Dir(), string(n)))
	return path, err == nil
}

// Find returns the program's path: next to the running executable, or else in PATH.
func (n Name) Find() (string, error) {
	if path, ok := n.Sibling(); ok {
		return path, nil
	}
	if path, err := exec.LookPath(string(n)); err == nil {
		return path, nil
	}
	if runtime.GOOS != "linux" {
		return "", problem.New(problem.NotFound, "", "this needs the program %s, which runs only on Linux", n).WithRemedy("run the command on a Linux host")
	}
	dir := Dir()
	return "", problem.New(problem.NotFound, "", "%s is missing, and %s is not in PATH", filepath.Join(dir, string(n)), n).
		WithRemedy("install Berth's package, or copy %s from the release archive to %s", n, dir)
}

// Helper returns a command that runs the program as one of its helper processes (see package reexec).
func (n Name) Helper(ctx context.Context, helper string) (*exec.Cmd, error) {
	path, err := n.Find()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, path)
	cmd.Args = []string{helper}
	return cmd, nil
}

// Dir returns the directory of the running executable.
func Dir() string { return filepath.Dir(self()) }

// self returns the running executable's path without symbolic links. After an upgrade, the file may be gone.
func self() string {
	path, _ := os.Executable() // without it, only PATH is searched
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}
