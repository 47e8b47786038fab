package userns

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
)

// The IDs of VMs lie between the last range that systemd reserves and 2^31.
const (
	// FirstVMID is the lowest result of ClaimVMID.
	FirstVMID = 0x7fff_0000
	vmIDs     = math.MaxInt32 - FirstVMID
)

// vmDir has a symbolic link to its owner for each ID in use.
const vmDir = "/run/berth/vm-users"

// ClaimVMID reserves a user and group ID that no other VM of the host has, until ReleaseVMIDs or a reboot.
func ClaimVMID(owner string) (uint32, error) { return claimVMID(vmDir, owner) }

func claimVMID(dir, owner string) (uint32, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	start := crc32.ChecksumIEEE([]byte(owner)) % vmIDs
	for i := range uint32(vmIDs) {
		id := FirstVMID + (start+i)%vmIDs
		if err := os.Symlink(owner, filepath.Join(dir, "ids-"+strconv.FormatUint(uint64(id), 10))); !errors.Is(err, fs.ErrExist) {
			return id, err
		}
	}
	return 0, fmt.Errorf("all %d user IDs for VMs are in use", vmIDs)
}

// ReleaseVMIDs releases the IDs of an owner, whose processes must have exited.
func ReleaseVMIDs(owner string) error { return release(vmDir, owner) }

// CreateWide creates a user namespace that is pinned at path, and maps the IDs below 2^31-1 to those from 2^31 on.
// It suits a server of a guest's files, whose owners may come from a directory service. The host has room for only
// one such range, so a process in it must be confined by other means.
func CreateWide(path string) (drivers.UserNamespace, error) {
	ns := drivers.UserNamespace{Path: path, HostID: 1 << 31}
	ids := []syscall.SysProcIDMap{{HostID: int(ns.HostID), Size: math.MaxInt32}}
	child := exec.Command("/bin/sh", "-c", "read -r line")
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true}
	input, err := child.StdinPipe()
	if err != nil {
		return ns, err
	}
	if err := child.Start(); err != nil {
		return ns, fmt.Errorf("creating a user namespace: %w", err)
	}
	err = pin(child.Process.Pid, "user", path)
	input.Close()
	_ = child.Wait() // read fails at the end of the input
	return ns, err
}
