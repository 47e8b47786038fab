package cgroup

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	// workloadsUnit is the systemd unit that delegates a subtree to Berth. It is separate from
	// the agent's unit because systemd cannot restart a service whose cgroup has controllers
	// enabled for its children.
	workloadsUnit   = "berth-workloads.service"
	delegatedParent = workloadsUnit + "/allocs"
)

// hasDelegation reports whether systemd runs workloadsUnit.
func (h *Host) hasDelegation() bool {
	return slices.ContainsFunc(h.hierarchies, func(hier hierarchy) bool {
		return (hier.v2 || slices.Contains(hier.controllers, "name=systemd")) && exists(hier.mount+"/"+workloadsUnit)
	})
}

// vacateUnit moves the unit's placeholder process to a leaf. A v2 cgroup cannot enable
// controllers for its children while it contains processes.
func (h *Host) vacateUnit(hier *hierarchy) error {
	if !hier.v2 || strings.TrimSuffix(h.parent, idleSuffix) != delegatedParent {
		return nil
	}
	unit := hier.mount + "/" + workloadsUnit
	pids, err := readPIDs(unit + "/cgroup.procs")
	for _, pid := range pids {
		err = errors.Join(err, os.MkdirAll(unit+"/placeholder", 0o755))
		if moveErr := os.WriteFile(unit+"/placeholder/cgroup.procs", []byte(strconv.Itoa(pid)), 0o600); !errors.Is(moveErr, syscall.ESRCH) {
			err = errors.Join(err, moveErr)
		}
	}
	if err != nil {
		return fmt.Errorf("preparing the cgroup of %s: %w", workloadsUnit, err)
	}
	return nil
}

// owner returns the Host whose parent contains the named group. A task ("alloc/task") that
// was started without delegation stays under DefaultParent until it exits: moving it would not
// move its memory charges, and its shim knows the old paths.
func (h *Host) owner(name string) *Host {
	if !strings.Contains(name, "/") {
		return h
	}
	if h.undelegated != nil {
		if g := h.undelegated.Group(name); g.Exists() {
			return g.host
		}
	}
	if g := (&Group{host: h.idleHost(), name: escape(name)}); g.Exists() {
		return g.host
	}
	return h
}
