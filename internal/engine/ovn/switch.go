package ovn

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// IntegrationBridge is the default name of the bridge to which workloads are connected.
	IntegrationBridge = "br-int"
	// OwnerKey is the key in external_ids that marks the bridges and interfaces that Berth created.
	OwnerKey = "berth"
	// installTimeout limits WaitInstalled if its context has no deadline.
	installTimeout = 2 * time.Minute
)

// Switch is a running Open vSwitch. Its methods are safe for concurrent use.
type Switch struct {
	// Dir holds the sockets.
	Dir string
	// Bridge is the integration bridge.
	Bridge string
	// Netdev is set if the bridge uses the userspace datapath.
	Netdev bool
}

// Database returns the daemon that serves the switch's configuration.
func (s Switch) Database() Daemon {
	file := filepath.Join(s.Dir, "conf.db")
	return Daemon{
		Dir: s.Dir, Name: "ovsdb-server", Program: "ovsdb-server", Args: []string{"--remote=punix:" + s.socket(), file},
		Prepare: func(ctx context.Context) error { return PrepareDatabase(ctx, file, Schema(SwitchSchema)) },
	}
}

// Forwarder returns the daemon ovs-vswitchd.
func (s Switch) Forwarder() Daemon {
	d := Daemon{Dir: s.Dir, Name: "ovs-vswitchd", Program: "ovs-vswitchd", Args: []string{"unix:" + s.socket()}}
	d.Prepare = func(ctx context.Context) error {
		_, err := s.Ctl(ctx, "--no-wait", "init")
		return err
	}
	return d
}

// Controller returns the daemon ovn-controller, with its own files in dir.
func (s Switch) Controller(dir string) Daemon {
	return Daemon{Dir: dir, SwitchDir: s.Dir, Name: "ovn-controller", Program: "ovn-controller", Args: []string{"unix:" + s.socket()}}
}

func (s Switch) socket() string { return filepath.Join(s.Dir, "db.sock") }

// Ctl runs ovs-vsctl.
func (s Switch) Ctl(ctx context.Context, args ...string) (string, error) {
	return Run(ctx, s.Dir, "ovs-vsctl", append([]string{"--db=unix:" + s.socket(), "-vsyslog:off"}, args...)...)
}

// Select returns some columns of a table of the switch's configuration.
func (s Switch) Select(ctx context.Context, table string, columns ...string) ([]Row, error) {
	return Select(ctx, s.socket(), "Open_vSwitch", table, columns...)
}

// Quote returns text as a value for ovs-vsctl.
func Quote(text string) string {
	quoted, _ := json.Marshal(text) // a string is always encoded
	return string(quoted)
}

// Userspace reports whether the switch uses the userspace datapath, with which the devices of
// workloads must not offload checksums or segmentation.
func (s Switch) Userspace() bool { return s.Netdev }

// Plug adds a device to the integration bridge as the logical port of the given name. It is idempotent.
func (s Switch) Plug(ctx context.Context, device, port string) error {
	_, err := s.Ctl(ctx, "--", "--may-exist", "add-port", s.Bridge, device,
		"--", "set", "Interface", device, "external_ids:iface-id="+Quote(port), "external_ids:"+OwnerKey+"=port")
	return err
}

// Unplug removes a device from the integration bridge, if it is there.
func (s Switch) Unplug(ctx context.Context, device string) error {
	_, err := s.Ctl(ctx, "--", "--if-exists", "del-port", s.Bridge, device)
	return err
}

// WaitInstalled waits until ovn-controller has installed the flows of a plugged device.
func (s Switch) WaitInstalled(ctx context.Context, device string) error {
	ctx, cancel := context.WithTimeout(ctx, installTimeout)
	defer cancel()
	if _, err := s.Ctl(ctx, "--no-wait", "--retry", "--", "wait-until", "Interface", device, "external_ids:ovn-installed=true"); err != nil {
		return fmt.Errorf("waiting for OVN to set up the port of %s: %w", device, err)
	}
	return nil
}

// Ports returns the logical ports of the devices that Plug has added, by device.
func (s Switch) Ports(ctx context.Context) (map[string]string, error) {
	rows, err := s.Select(ctx, "Interface", "name", "external_ids")
	ports := map[string]string{}
	for _, row := range rows {
		if ids := row.Map("external_ids"); ids[OwnerKey] == "port" {
			ports[row.String("name")] = ids["iface-id"]
		}
	}
	return ports, err
}

// HostSwitch returns the host's own Open vSwitch, which need not exist. It reports whether that
// switch is running in this process's network namespace.
func HostSwitch() (s Switch, running bool) {
	s = Switch{Dir: cmp.Or(os.Getenv("OVS_RUNDIR"), "/run/openvswitch"), Bridge: IntegrationBridge}
	pid := s.Database().PID()
	if pid == 0 {
		return s, false
	}
	theirs, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	ours, _ := os.Readlink("/proc/thread-self/ns/net")
	return s, theirs == ours
}

// HostController returns the host's own ovn-controller, which need not exist.
func HostController() Daemon {
	return Switch{}.Controller(cmp.Or(os.Getenv("OVN_RUNDIR"), "/run/ovn"))
}

// HasKernelDatapath reports whether the kernel has Open vSwitch and Geneve, or has modules for them.
func HasKernelDatapath() bool {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	var modules string
	for _, list := range []string{"modules.dep", "modules.builtin"} {
		text, _ := os.ReadFile(filepath.Join("/lib/modules", strings.TrimSpace(string(release)), list))
		modules += string(text)
	}
	for _, module := range []string{"openvswitch", "geneve"} {
		if _, err := os.Stat("/sys/module/" + module); err != nil && !strings.Contains(modules, "/"+module+".ko") {
			return false
		}
	}
	return true
}
