package ceph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/daemon"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	superviseInterval = 5 * time.Second
	stopGrace         = 30 * time.Second
)

func (h *Host) process(name string) storage.Daemon { return storage.Daemon(h.path("run", name)) }

func (h *Host) osdProcess(o *osd) storage.Daemon {
	return storage.Daemon(h.path("osd", o.UUID, "daemon"))
}

// hostDaemon is a daemon of the host, with its name in Ceph and the file of its key.
type hostDaemon struct {
	storage.Daemon
	entity, keyring string
}

// single returns the host's daemon of a type other than "osd".
func (h *Host) single(m *berthv1.CephMember, kind string) hostDaemon {
	entity := cmp.Or(map[string]string{"mon": monitorUser, "rgw": gatewayUser(m.GetHost())}[kind], kind+"."+m.GetHost())
	return hostDaemon{h.process(kind), entity, h.path(kind, "keyring")}
}

func (h *Host) osdDaemon(o *osd) hostDaemon {
	return hostDaemon{h.osdProcess(o), o.name(), h.path("osd", o.UUID, "data", "keyring")}
}

// supervise starts every daemon that has a directory and is not running. It never restarts a running
// one, because only the whole cluster knows when that is safe.
func (h *Host) supervise(ctx context.Context, m *berthv1.CephMember) error {
	osds, err := h.osds()
	errs := []error{err}
	if exists(h.path("mon")) {
		errs = append(errs, h.ensure(ctx, m, "ceph-mon", h.single(m, "mon"), func() error { return h.space().checkMonitor() }, "ceph-mon", "-i", m.GetHost()))
	} else if m.GetMonitor() && h.process("mon").Started() { // its store was deleted
		errs = append(errs, stop(ctx, h.process("mon")))
		h.problems.Delete("ceph-mon")
		h.tasks.Add(taskBuild)
	}
	if exists(h.path("mgr")) {
		errs = append(errs, h.ensure(ctx, m, "ceph-mgr", h.single(m, "mgr"), h.linkModules, "ceph-mgr", "-i", m.GetHost()))
	}
	for _, o := range osds {
		if !o.Formatted {
			continue
		}
		data := h.path("osd", o.UUID, "data")
		errs = append(errs, h.ensure(ctx, m, "ceph-"+o.name(), h.osdDaemon(o), func() error {
			d, err := h.diskOf(ctx, o)
			if err != nil {
				return err
			}
			return link(data, d)
		}, "ceph-osd", "-i", strconv.Itoa(o.ID), "--osd-data", data))
	}
	if exists(h.path("mds")) {
		errs = append(errs, h.ensure(ctx, m, "ceph-mds", h.single(m, "mds"), func() error { return nil }, "ceph-mds", "-i", m.GetHost()))
	}
	if address := h.gatewayAddress(); address != "" {
		errs = append(errs, h.ensure(ctx, m, "radosgw", h.single(m, "rgw"), func() error { return nil }, h.gatewayCommand(m, address)...))
	}
	logs, _ := filepath.Glob(h.path("log", "*.log"))
	for _, log := range logs {
		daemon.RotateLog(log)
	}
	return errors.Join(errs...)
}

// ensure keeps one daemon running. prepare is called before each start.
func (h *Host) ensure(ctx context.Context, m *berthv1.CephMember, name string, own hostDaemon, prepare func() error, line ...string) error {
	p := own.Daemon
	d := daemon.Daemon{Name: name, LogFile: string(p) + ".log", State: daemon.Running, Start: func(ctx context.Context) error {
		return p.Start(ctx, "/", time.Minute, func() bool { return exists(string(p) + ".pid") }, append(line, "-f", "-c", h.path(confFile))...)
	}}
	if !p.Running() {
		// The supervisor would log a restart for each attempt, for as long as a disk is missing.
		if err := errors.Join(storage.Need(line[0]), prepare()); err != nil {
			return h.note(name, err)
		}
		if err := h.renewKey(ctx, m, own); err != nil {
			return h.note(name, err)
		}
		if d.State = daemon.Absent; p.Started() {
			d.State = daemon.Exited
		}
	}
	err := h.supervisor.Ensure(ctx, d)
	if err == nil && d.State == daemon.Exited { // the report shows a daemon that keeps exiting
		h.problems.Store(name, fmt.Sprintf("%s was restarted; its log is in %s", name, h.path("log")))
		return nil
	}
	if err != nil { // Ceph's daemons write little to their standard error
		err = fmt.Errorf("%w (Ceph's logs are in %s)", err, h.path("log"))
	}
	return h.note(name, err)
}

// Stop stops the daemons until the next agent starts.
func (h *Host) Stop(ctx context.Context) error {
	h.stopped.Store(true)
	return holding(ctx, h.running, func() error { return h.stopAll(ctx) })
}

// stopAll stops the monitor last, because the OSDs need one to announce that they are leaving.
func (h *Host) stopAll(ctx context.Context) error {
	var errs []error
	for _, kind := range slices.Backward(storagekind.CephDaemons) {
		all, err := h.processes(nil, kind, func(hostDaemon) bool { return true })
		errs = append(errs, err, stop(ctx, all...))
	}
	return errors.Join(errs...)
}

// processes returns the matching daemons of a type that the host may have.
func (h *Host) processes(m *berthv1.CephMember, kind string, match func(hostDaemon) bool) (matching []storage.Daemon, err error) {
	all := []hostDaemon{h.single(m, kind)}
	if kind == "osd" {
		var osds []*osd
		osds, err = h.osds()
		all = nil
		for _, o := range osds {
			all = append(all, h.osdDaemon(o))
		}
	}
	for _, d := range all {
		if match(d) {
			matching = append(matching, d.Daemon)
		}
	}
	return matching, err
}

// stop stops daemons concurrently. Their next start does not count as one after a failure.
func stop(ctx context.Context, all ...storage.Daemon) error {
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, p := range all {
		wg.Go(func() {
			if errs[i] = p.Stop(ctx, stopGrace); errs[i] == nil {
				_ = os.Remove(string(p) + ".lock") // it may never have started
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
