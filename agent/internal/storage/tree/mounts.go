package tree

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/berthd/berth/agent/internal/storage"
)

// Mount identifies a mount in any mount namespace of the host.
type Mount struct {
	// PID is the oldest process of the namespace, or 0 for the agent's own. Path is relative to its root.
	PID, ID int
	Path    string
}

// WritableMounts returns the writable mounts, in all namespaces, of the directory that is mounted at target and of
// anything below it. It omits the agent's Confined mounts, and does not access the filesystem.
func WritableMounts(target string) (all []Mount, _ error) {
	volume := storage.MountAt(target)
	if volume == nil {
		return nil, fmt.Errorf("%s is not mounted", target)
	}
	pids, err := namespaceOwners()
	for _, pid := range pids {
		f, err := os.Open(procPath(pid, "mountinfo"))
		if err != nil {
			continue // the process has exited
		}
		mounts, _ := mountinfo.GetMountsFromReader(f, nil)
		f.Close()
		for _, m := range mounts {
			if options := strings.Split(m.Options, ","); shows(m, volume) && slices.Contains(options, "rw") && !slices.Contains(options, "nosymfollow") {
				all = append(all, Mount{PID: pid, ID: m.ID, Path: m.Mountpoint})
			}
		}
	}
	return all, err
}

// shows reports whether the root of m is that of volume, or is below it.
func shows(m, volume *mountinfo.Info) bool {
	root := func(m *mountinfo.Info) string {
		if strings.HasPrefix(m.FSType, "nfs") { // its root is always "/", and its source has the path
			return strings.TrimSuffix(m.Source, "/") + "/"
		}
		return strings.TrimSuffix(m.Root, "/") + "/"
	}
	return m.Major == volume.Major && m.Minor == volume.Minor && strings.HasPrefix(root(m), root(volume))
}

// namespaceOwners returns the oldest process of each mount namespace, which is the most likely to last as long.
// It returns 0 for the agent's own, whose oldest process may be a kernel thread with another root.
func namespaceOwners() (pids []int, _ error) {
	type process struct {
		pid   int
		start uint64
	}
	entries, err := os.ReadDir("/proc")
	oldest := map[string]process{}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		namespace, err := os.Readlink(procPath(pid, "ns/mnt"))
		if err != nil {
			continue // the process has exited
		}
		p := process{pid, startTime(pid)}
		if known, ok := oldest[namespace]; p.start > 0 && (!ok || cmp.Or(cmp.Compare(p.start, known.start), cmp.Compare(p.pid, known.pid)) < 0) {
			oldest[namespace] = p
		}
	}
	own, _ := os.Readlink(procPath(0, "ns/mnt"))
	delete(oldest, own)
	for _, p := range oldest {
		pids = append(pids, p.pid)
	}
	return append(pids, 0), err
}

// startTime returns when a process started, in clock ticks from 1. It returns 0 if the process has exited.
func startTime(pid int) uint64 {
	const afterName = 19 // the field's index after the command name, which may contain any character
	stat, _ := os.ReadFile(procPath(pid, "stat"))
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= afterName {
		return 0
	}
	ticks, _ := strconv.ParseUint(fields[afterName], 10, 64)
	return ticks + 1
}

// procPath returns the path of a process's file. The PID 0 is the caller.
func procPath(pid int, name string) string {
	return "/proc/" + strconv.Itoa(cmp.Or(pid, os.Getpid())) + "/" + name
}
