package ceph

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	versioned = []string{"ceph-mon", "ceph-mgr", "ceph-osd"}
	// The programs have no structured form of their version.
	versionLine = regexp.MustCompile(`^ceph version ([0-9][!-~]{0,40}) \(\w+\) ([a-z]{1,20}) `)
)

// installation is the version of the programs, whose files had the sizes and times in stamp.
type installation struct{ stamp, version, release string }

// version returns the version and release of the installed daemons. They are empty while the daemons' differ.
func (h *Host) version(ctx context.Context) (version, release string) {
	next := &installation{}
	for _, program := range versioned {
		path, _ := exec.LookPath(program)
		if info, err := os.Stat(path); err == nil {
			next.stamp += fmt.Sprintln(info.Size(), info.ModTime())
		}
	}
	if known := h.installed.Load(); known != nil && known.stamp == next.stamp {
		return known.version, known.release
	}
	for _, program := range versioned {
		out, _ := run(ctx, program, "--version") // a failure prints no version
		found := versionLine.FindStringSubmatch(string(out))
		if found == nil || next.version != "" && next.version != found[1] {
			return "", ""
		}
		next.version, next.release = found[1], found[2]
	}
	h.installed.Store(next)
	return next.version, next.release
}

// isOutdated reports whether a daemon's program was replaced after it started. Unlike the version, that
// also shows a distribution's security update.
func isOutdated(p storage.Daemon) bool {
	pid, _ := os.ReadFile(string(p) + ".pid")
	program, _ := os.Readlink("/proc/" + strings.TrimSpace(string(pid)) + "/exe")
	return strings.HasSuffix(program, " (deleted)") && p.Running()
}

func (h *Host) outdatedTypes() (kinds []string) {
	for _, kind := range storagekind.CephDaemons {
		if all, _ := h.processes(kind); slices.ContainsFunc(all, isOutdated) { // the report has the error
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// restart stops the outdated daemons of a type if Ceph can spare them. The supervisor starts them again.
func (h *Host) restart(ctx context.Context, m *berthv1.CephMember, kind string) error {
	all, err := h.processes(kind)
	if all = slices.DeleteFunc(all, func(p storage.Daemon) bool { return !isOutdated(p) }); err != nil || len(all) == 0 {
		return err
	}
	own, err := h.report(ctx, m)
	if err != nil {
		return err
	}
	own.Name = m.GetHost()
	if check, err := h.client().checkStop(ctx, own, kind); err != nil { // without the lock, because it may wait for a daemon to restart
		return err
	} else if check.GetRefusal() != "" {
		return problem.New(problem.Conflict, "", "%s", check.GetRefusal())
	}
	h.log.Info("restarting Ceph daemons after an upgrade", "type", kind)
	defer h.tasks.Add(taskSupervise)
	return holding(ctx, h.running, func() error { return stop(ctx, all...) })
}
