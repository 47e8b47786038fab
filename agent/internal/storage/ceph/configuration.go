package ceph

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	confFile    = "ceph.conf"
	modulesDir  = "modules"
	adminUser   = "client.admin"
	monitorUser = "mon."
)

// Programs lists what a host needs.
var Programs = []string{"ceph-mon", "ceph-mgr", "ceph-osd", "monmaptool", "ceph", "rbd", "wipefs"}

// modules are the manager's modules that are always on. Loading the others only costs time and memory.
var modules = []string{"balancer", "crash", "devicehealth", "orchestrator", "pg_autoscaler", "progress", "rbd_support", "status", "telemetry", "volumes"}

// capabilities has the lines of each entity in a keyring.
var capabilities = map[string]string{
	monitorUser:                      "caps mon = \"allow *\"\n",
	adminUser:                        "caps mon = \"allow *\"\ncaps osd = \"allow *\"\ncaps mgr = \"allow *\"\ncaps mds = \"allow *\"\n",
	"client." + storagekind.CephUser: "caps mon = \"profile rbd\"\ncaps osd = \"profile rbd pool=" + storagekind.CephPool + "\"\n",
}

// checkHost returns an error if the host cannot run the daemons.
func (h *Host) checkHost() error {
	if strings.ContainsAny(h.dir, " \t\n,;#$=\\\"'[]") {
		return problem.New(problem.Invalid, "", "Ceph's configuration cannot name the directory %q", h.dir).WithRemedy("use a data_dir without spaces and punctuation")
	}
	return storage.Need(Programs...)
}

func keyring(m *berthv1.CephMember, entities ...string) []byte {
	var text []byte
	for _, entity := range entities {
		text = fmt.Appendf(text, "[%s]\nkey = %s\n%s", entity, m.GetKeys()[entity], capabilities[entity])
	}
	return text
}

func monitorAddress(ip string) string { return fmt.Sprintf("[v2:%[1]s:3300,v1:%[1]s:6789]", ip) }

// installed returns the first match of the patterns below the prefix of a program, or "".
func installed(program string, patterns ...string) string {
	path, _ := exec.LookPath(program)
	path, _ = filepath.EvalSymlinks(path)
	for _, pattern := range patterns {
		if found, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "..", pattern)); len(found) > 0 {
			return found[0]
		}
	}
	return ""
}

func (h *Host) configuration(m *berthv1.CephMember) string {
	var monitors []string
	for _, ip := range m.GetMonitors() {
		monitors = append(monitors, monitorAddress(ip))
	}
	global := map[string]string{
		"fsid": m.GetFsid(), "mon_host": strings.Join(monitors, " "), "run_dir": h.path("run"), "crash_dir": h.path("crash"),
		"log_file": h.path("log", "$name.log"), "mon_cluster_log_file": h.path("log", "cluster.log"), "mon_cluster_log_file_level": "info",
		"mon_data": h.path("mon"), "mgr_data": h.path("mgr"), "mds_data": h.path("mds"), "mgr_module_path": h.path(modulesDir),
		"auth_allow_insecure_global_id_reclaim": "false", "ms_bind_port_max": "7300",
		"mon_data_avail_crit": strconv.FormatUint(h.space().criticalPercent(), 10),
		"mon_data_avail_warn": strconv.FormatUint(h.space().warningPercent(), 10),
		// Berth sets the number of copies, and reports a lack of redundancy.
		"mon_allow_pool_size_one": "true", "mon_warn_on_pool_no_redundancy": "false", "mon_warn_on_too_few_osds": "false",
		// In Debian 13, the default of osd_class_dir is a relative path.
		"osd_class_dir":    installed("ceph-osd", "lib/*/rados-classes", "lib*/rados-classes"),
		"erasure_code_dir": installed("ceph-osd", "lib/*/ceph/erasure-code", "lib*/ceph/erasure-code"),
		"plugin_dir":       strings.TrimSuffix(installed("ceph-osd", "lib/*/ceph/compressor", "lib*/ceph/compressor"), "/compressor"),
	}
	text := "# Berth overwrites this file. Change other settings with: ceph config set\n[global]\nmgr_initial_modules =\n"
	for _, name := range slices.Sorted(maps.Keys(global)) {
		if global[name] != "" {
			text += name + " = " + global[name] + "\n"
		}
	}
	return text + fmt.Sprintf(`[mon]
public_addr = %[1]s
[mgr]
public_addr = %[1]s
[osd]
public_addr = %[1]s
cluster_addr = %[1]s
crush_location = %[2]s
[mds]
public_addr = %[1]s
mds_cache_memory_limit = %[4]d
[client]
keyring = %[3]s
log_file =
admin_socket =
`, m.GetAddress(), rackLocation(m.GetRack())+" host="+m.GetHost(), h.path("admin.keyring"), m.GetOsdMemoryMib()<<20/2)
}

func (h *Host) writeConfiguration(m *berthv1.CephMember) error {
	for _, dir := range []string{"run", "log", "crash", "osd"} {
		if err := persist.MkdirAll(h.path(dir), 0o700); err != nil {
			return err
		}
	}
	return errors.Join(
		atomicfile.Write(h.path("admin.keyring"), keyring(m, adminUser), 0o600, atomicfile.SyncFile),
		atomicfile.Write(h.path(confFile), []byte(h.configuration(m)), 0o600, atomicfile.SyncFile))
}

// linkModules fills the manager's module directory. An empty bcrypt.py hides the real one, which only
// the dashboard needs, and with which no module loads in Debian 13.
func (h *Host) linkModules() error {
	source := cmp.Or(installed("ceph-mgr", "share/ceph/mgr"), "/usr/share/ceph/mgr")
	entries, err := os.ReadDir(source)
	if err != nil {
		return fmt.Errorf("reading the manager's modules: %w", err)
	}
	if err := errors.Join(os.RemoveAll(h.path(modulesDir)), os.Mkdir(h.path(modulesDir), 0o700), os.WriteFile(h.path(modulesDir, "bcrypt.py"), nil, 0o600)); err != nil {
		return err
	}
	for _, e := range entries {
		if name := e.Name(); strings.HasSuffix(name, ".py") || slices.Contains(modules, name) {
			if err := os.Symlink(filepath.Join(source, name), h.path(modulesDir, name)); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	return nil
}
