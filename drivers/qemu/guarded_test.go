package qemu_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
)

func TestGuardedVMIgnoresTheSharedDirectory(t *testing.T) {
	f := setUp(t)
	task, host := f.task(f.haltedVM(disk("data", nil))), t.TempDir()
	data := filepath.Join(task.Dirs.Shared, "data")
	f.must(errors.Join(os.Mkdir(persist.GuardedDir(data), 0o700), os.Symlink(host, data)))
	f.must(f.d.Prepare(f.ctx(), task, nil))
	if files, _ := os.ReadDir(host); len(files) > 0 || !persist.HasDisk(persist.DiskDir(persist.GuardedDir(data), task.Name), "data") {
		t.Errorf("the disk is not in the guarded directory, and the host has %v", files)
	}
}

func TestDisksCannotNameOtherFiles(t *testing.T) {
	canary := filepath.Join(t.TempDir(), "canary")
	for name, c := range map[string]struct {
		file    string
		options []string
		allowed bool
	}{
		"linked clone":     {"old.qcow2", []string{"-b", "./old.qcow2.base", "-F", "raw"}, true},
		"detached disk":    {"old.qcow2", []string{"-b", canary, "-F", "raw"}, false},
		"staged restore":   {"old.qcow2.restored", []string{"-b", canary, "-F", "raw"}, false},
		"base with a base": {"old.qcow2.base", []string{"-b", "./other.qcow2.base", "-F", "raw"}, false},
		"base is no base":  {"old.qcow2", []string{"-b", "./old.raw", "-F", "qcow2"}, false},
		"base in vmdk":     {"old.qcow2", []string{"-b", "./old.qcow2.base", "-F", "vmdk"}, false},
		"data file":        {"old.qcow2", []string{"-o", "data_file=" + canary}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t)
			task := f.task(f.haltedVM())
			f.must(os.MkdirAll(diskDir(task), 0o700))
			args := append([]string{"create", "-q", "-u", "-f", "qcow2"}, c.options...)
			f.must(exec.Command("qemu-img", append(args, filepath.Join(diskDir(task), c.file), "1M")...).Run())
			if err := f.d.Prepare(f.ctx(), task, nil); c.allowed && err != nil || !c.allowed && !problem.Is(err, problem.Denied) {
				t.Errorf("Prepare: %v", err)
			}
		})
	}
}
