package spec

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/problem"
)

// JoinUserNamespace puts a specification in a user namespace. Without a path, the runtime creates one with the same IDs.
func JoinUserNamespace(s *specs.Spec, users drivers.UserNamespace) {
	ids := []specs.LinuxIDMapping{{HostID: users.HostID, Size: drivers.UserNamespaceSize}}
	s.Linux.UIDMappings, s.Linux.GIDMappings = ids, ids
	s.Linux.Namespaces = append(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace, Path: users.Path})
}

// CheckMapped returns an error if a user has an ID that a user namespace lacks.
func CheckMapped(u specs.User) error {
	if id := slices.Max(append([]uint32{u.UID, u.GID}, u.AdditionalGids...)); id >= drivers.UserNamespaceSize {
		return problem.New(problem.Invalid, "user", "ID %d does not exist in the group's user namespace", id).
			WithRemedy("use user and group IDs up to %d", drivers.UserNamespaceSize-1)
	}
	return nil
}

const pingGroupRange = "net.ipv4.ping_group_range"

// limitPingGroups ends the range at the last ID of a user namespace, because the kernel refuses IDs that are not mapped.
func limitPingGroups(sysctls map[string]string) {
	var first, last uint32
	if _, err := fmt.Sscan(sysctls[pingGroupRange], &first, &last); err == nil {
		sysctls[pingGroupRange] = fmt.Sprint(first, min(last, drivers.UserNamespaceSize-1))
	}
}

// StageMounts replaces the mounts and devices that depend on the host's IDs with their equivalents on a stage.
func (b *Builder) StageMounts(ctx context.Context, s *stage.Stage) error {
	for i, m := range b.Spec.Mounts {
		var source string
		var err error
		if m.Type == "bind" && !slices.Contains(b.checkedSources, m.Source) {
			m.Source, err = filepath.EvalSymlinks(m.Source)
		}
		switch {
		case err != nil:
		case m.Type == "hugetlbfs", m.Type == "sysfs" && b.task.Network.Namespace == "": // only a network's owner can mount sysfs
			source, err = s.Mount(m.Type, m.Options)
			m.Type, m.Options = "bind", []string{"bind"}
		case m.Type != "bind":
			continue
		case m.Destination == initPath || strings.HasPrefix(m.Destination, "/proc/") || strings.HasPrefix(m.Destination, "/sys/"):
			source, err = s.Unmapped(m.Source) // lxcfs must see the process that reads
		default:
			source, err = s.Bind(ctx, m.Source, slices.Contains(m.Options, "ro"), slices.Contains(m.Options, "rslave"))
		}
		var locked []string
		if err == nil {
			locked, err = stage.LockedOptions(source)
		}
		if err != nil {
			return fmt.Errorf("mounting %s in the user namespace: %w", m.Destination, err)
		}
		m.Source, m.Options = source, append(m.Options, locked...)
		b.Spec.Mounts[i] = m
	}
	return b.stageDevices(s)
}

// stageDevices replaces the device files. The runtime would mount the host's, which only the host's users can open.
func (b *Builder) stageDevices(s *stage.Stage) error {
	for _, d := range b.Spec.Linux.Devices {
		mode := uint32(unix.S_IFCHR)
		if d.Type == "b" {
			mode = unix.S_IFBLK
		}
		mode |= uint32(cmp.Or(d.FileMode, new(os.FileMode(0o666))).Perm())
		root := new(uint32(0))
		source, err := s.Device(mode, unix.Mkdev(uint32(d.Major), uint32(d.Minor)), *cmp.Or(d.UID, root), *cmp.Or(d.GID, root))
		if err != nil {
			return fmt.Errorf("creating %s in the user namespace: %w", d.Path, err)
		}
		b.mount("bind", source, d.Path, "bind", "nosuid")
	}
	b.Spec.Linux.Devices = nil
	return nil
}

// JoinPIDNamespace replaces the container's own PID namespace with that of a process.
func (b *Builder) JoinPIDNamespace(pid uint32) {
	for i, ns := range b.Spec.Linux.Namespaces {
		if ns.Type == specs.PIDNamespace {
			b.Spec.Linux.Namespaces[i].Path = fmt.Sprintf("/proc/%d/ns/pid", pid)
		}
	}
}
