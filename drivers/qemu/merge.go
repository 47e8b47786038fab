package qemu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// memoryBackends returns the QOM paths of the guest's private memory. KSM ignores shared memory and hugepages.
func memoryBackends(ctx context.Context, mon *qmp.Monitor) (paths []string, err error) {
	var objects []struct{ Name, Type string }
	err = mon.Run(ctx, "qom-list", map[string]string{"path": "/objects"}, &objects)
	for _, o := range objects {
		if o.Type == "child<memory-backend-ram>" {
			paths = append(paths, "/objects/"+o.Name)
		}
	}
	return paths, err
}

// isMergeable reports whether any of the guest's memory is mergeable.
func isMergeable(ctx context.Context, mon *qmp.Monitor) (mergeable bool, err error) {
	paths, err := memoryBackends(ctx, mon)
	for _, path := range paths {
		if err = getProperty(ctx, mon, path, "merge", &mergeable); err != nil || mergeable {
			break
		}
	}
	return mergeable, err
}

func setMergeable(ctx context.Context, mon *qmp.Monitor, mergeable bool) error {
	paths, err := memoryBackends(ctx, mon)
	for _, path := range paths {
		err = errors.Join(err, setProperty(ctx, mon, path, "merge", mergeable))
	}
	return err
}

// SetMergeable implements drivers.Overcommitter.
func (d *Driver) SetMergeable(ctx context.Context, id string, mergeable bool) error {
	_, r, mon, err := d.live(ctx, id)
	if err != nil {
		return err
	}
	if !r.Unmergeable { // for memory that is hotplugged later
		err = setProperty(ctx, mon, "/machine", "mem-merge", false)
	}
	if err = errors.Join(err, setMergeable(ctx, mon, mergeable)); err != nil || mergeable || !r.Unmergeable {
		return asProblem(ctx, err)
	}
	// QEMU does not report that the kernel has failed to unmerge, as it can for lack of memory.
	if left, err := hasMergeableMapping(r.PID); err != nil || left {
		err = errors.Join(err, setMergeable(ctx, mon, true), errors.New("the kernel has not unmerged all pages"))
		return problem.New(problem.Unavailable, "", "unmerging the VM's memory: %w", err)
	}
	return nil
}

// hasMergeableMapping reports whether the kernel may merge any memory of a process.
func hasMergeableMapping(pid int) (bool, error) {
	mappings, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", pid))
	for line := range strings.Lines(string(mappings)) {
		if flags, ok := strings.CutPrefix(line, "VmFlags:"); ok && slices.Contains(strings.Fields(flags), "mg") {
			return true, nil
		}
	}
	return false, err
}
