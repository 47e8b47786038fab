package hostsetup

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/distro"
)

// mocks stand in for the package managers. They use only shell builtins, as PATH has nothing else.
// $ROOT/installed has the lines of dpkg-query, and $ROOT/calls records the changes.
var mocks = map[string]string{
	"dpkg-query": `while read -r l; do echo "$l"; done <$ROOT/installed`,
	"rpm":        `for name; do :; done; while read -r l; do [ "$l" = "installed,$name," ] && exit 0; done <$ROOT/installed; exit 1`,
	"apt-get": `echo "apt-get $*" >>$ROOT/calls; [ ! -e $ROOT/fail-$1 ] || exit 100
		[ $1 = update ] || for p; do echo "installed,$p," >>$ROOT/installed; done`,
	"dnf": `echo "dnf $*" >>$ROOT/calls; for p; do [ -e "$ROOT/fail-$p" ] || echo "installed,$p," >>$ROOT/installed; done`,
	"systemctl": `case $1 in cat) ;; is-*) [ -e $ROOT/on-$3 ] ;;
		*) echo "systemctl $*" >>$ROOT/calls; : >$ROOT/on-$3 ;; esac`,
	"apparmor_parser": `echo "apparmor_parser $1" >>$ROOT/calls`,
}

const inotify = "proc/sys/fs/inotify/max_user_instances"

type fixture struct {
	*testing.T
	*host
}

func newFixture(t *testing.T, family distro.Family, major int) fixture {
	f := fixture{t, &host{Release: distro.Release{Family: family, Major: major, Name: "Test OS", Arch: "amd64", Kernel: "6.12.0"}, root: t.TempDir()}}
	for name, script := range mocks {
		f.write("bin/"+name, "#!/bin/sh\n"+script+"\n")
	}
	f.write("installed", "")
	f.write("run/systemd/system/x", "")
	f.write(inotify, "128\n")
	t.Setenv("PATH", f.path("bin"))
	t.Setenv("ROOT", f.root)
	return f
}

func (f fixture) write(file, text string) {
	f.Helper()
	if err := os.MkdirAll(filepath.Dir(f.path(file)), 0o755); err != nil {
		f.Fatal(err)
	}
	if err := os.WriteFile(f.path(file), []byte(text), 0o755); err != nil {
		f.Fatal(err)
	}
}

func (f fixture) read(file string) string {
	text, _ := os.ReadFile(f.path(file))
	return string(text)
}

// setup returns the output, followed by the error.
// flags are those of the command.
type flags struct {
	options
	yes bool
}

func (f fixture) setup(o flags, args ...string) string {
	var out bytes.Buffer
	f.log = &out
	o.features, _ = parseFeatures(args)
	if o.roles == 0 {
		o.roles = distro.Agent | distro.Server
	}
	if err := setUp(f.Context(), &cli.App{Streams: cli.Streams{Out: &out, Err: &out}, Yes: o.yes}, f.host, o.options); err != nil {
		out.WriteString("error: " + err.Error())
	}
	return out.String()
}

// want checks that text contains each part, and lacks those that start with "!".
func (f fixture) want(text string, parts ...string) {
	f.Helper()
	for _, part := range parts {
		if part, negated := strings.CutPrefix(part, "!"); strings.Contains(text, part) == negated {
			f.Errorf("contains %q: %t, in:\n%s", part, negated, text)
		}
	}
}

var confirmed = flags{yes: true}

func TestNothingChangesWithoutConsent(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.want(f.setup(flags{options: options{dryRun: true}, yes: true}), "qemu-system-x86", "disable haproxy.service", "max_user_instances = 8192", "!error")
	f.want(f.setup(flags{}), "haproxy", "add -yes")
	f.uid = 1000
	f.want(f.setup(confirmed), "needs root")
	if f.exists("calls") || f.exists("etc") || f.read(inotify) != "128\n" {
		t.Errorf("the host was changed: %s", f.read("calls"))
	}
}

func TestDebianIsRepeatable(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.write("fail-update", "")
	f.write("fail-install", "")
	f.want(f.setup(confirmed, "containers", "load-balancers"), "error: the set-up is incomplete: apt-get install")
	_ = os.Remove(f.path("fail-install"))
	f.want(f.setup(confirmed, "containers,load-balancers"), "Made the changes", "!error", "!qemu")
	f.want(f.read("calls"), "--no-remove", "containerd runc tini", "enable --now containerd.service")
	before := f.read("calls")
	f.want(f.setup(flags{}, "containers"), "Nothing to change", "!error")
	if after := f.read("calls"); after != before || f.read(inotify) != "8192" {
		t.Errorf("inotify limit %s, calls:\n%s", f.read(inotify), after)
	}
	f.want(f.setup(confirmed, "sites"), "ovn-host", "logrotate", "tayga", "!haproxy", "!error")
	if text := f.read(presetFile); strings.Count(text, "haproxy") != 1 || strings.Count(text, "#") != 1 || !strings.Contains(text, "disable tayga.service\n") {
		t.Errorf("presets:\n%s", text)
	}
}

func TestNamesTheReloadOfFirewalld(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.write("on-firewalld.service", "")
	f.want(f.setup(confirmed, "containers"), "firewalld is active", "firewall-cmd --reload", "!error")
}

func TestKeepsWhatTheOperatorHas(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.write("installed", "installed,containerd.io,containerd (= 2.1), runc\ninstalled,haproxy,\nconfig-files,tini,\n")
	f.write("on-haproxy.service", "")
	f.write("on-containerd.service", "")
	f.write("etc/ufw/ufw.conf", "ENABLED=yes\n")
	f.write(inotify, "65536\n")
	f.want(f.setup(confirmed, "containers", "load-balancers"), "systemctl disable --now haproxy.service", "ufw is active", "!firewalld", "!error")
	f.want(f.read("calls"), "tini", "!containerd", "!runc", "!haproxy")
	if f.exists(presetFile) || f.exists(sysctlFile) {
		t.Error("wrote a preset or a limit")
	}
}

func TestImageLeavesTheKernelAlone(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	_ = os.RemoveAll(f.path("run"))
	f.want(f.setup(confirmed), "!error")
	f.want(f.read("calls")+f.read(sysctlFile)+f.read(inotify), "!systemctl", "= 8192\n128\n")
	f.want(f.setup(flags{}), "Nothing to change")
}

func TestRoles(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.want(f.setup(flags{options: options{dryRun: true, roles: distro.Server}}), "ovn-central", "debian-archive-keyring", "!ovn-host", "!qemu", "!sysctl")
	f.want(f.setup(flags{options: options{dryRun: true, roles: distro.Agent}}), "!ovn-central", "ovn-host")
}

func TestCephDaemonsAreNoDefault(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.want(f.setup(flags{options: options{dryRun: true}}), "ceph-fuse", "!ceph-osd", "!ceph-mds")
	f.want(f.setup(flags{options: options{dryRun: true}}, "ceph"), "ceph-fuse", "ceph-osd", "ceph-mds", "radosgw", "!haproxy")
}

func TestUbuntuConfinesSWTPM(t *testing.T) {
	f := newFixture(t, distro.Ubuntu, 0)
	f.want(f.setup(flags{options: options{dryRun: true}}, "vms"), swtpmLocal, "universe")
	f.write(swtpmProfile, "")
	f.write(swtpmLocal, "/srv/** r,")
	f.write("sys/kernel/security/apparmor/profiles", "")
	f.want(f.setup(confirmed, "vms"), "!error")
	f.want(f.read(swtpmLocal)+f.read("calls"), "/srv/** r,\n", swtpmRules[1], "apparmor_parser -r")
	f.want(f.setup(flags{}, "vms"), "Nothing to change")

	packaged, err := os.ReadFile("../../../packaging/apparmor/usr.bin.swtpm")
	rules := slices.DeleteFunc(strings.Split(string(packaged), "\n"), func(line string) bool { return !strings.HasPrefix(line, "/") })
	if err != nil || !slices.Equal(rules, swtpmRules) {
		t.Errorf("the packaged rules are %q (%v)", rules, err)
	}
}

func TestRHEL(t *testing.T) {
	f := newFixture(t, distro.RHEL, 10)
	f.write("fail-restic", "")
	f.want(f.setup(confirmed, "containers", "storage"), "not installed: restic", "enable EPEL, and run: dnf install restic", "!Made the changes")
	f.want(f.read("calls"), "kernel-modules-extra-6.12.0", "enable --now containerd.service", "!containernetworking", "!apt-get")
	f.want(f.setup(confirmed, "containers"), "error: ", "/opt/cni/bin")
	f.write("opt/cni/bin/bridge", "")
	f.want(f.setup(confirmed, "containers"), "Nothing to change", "!error")
}

func TestSANOnlyOnRequest(t *testing.T) {
	f := newFixture(t, distro.Debian, 0)
	f.want(f.setup(flags{options: options{dryRun: true}}), "haproxy", "!multipath-tools", "!lvm2")
	f.want(f.setup(confirmed, "san"), "open-iscsi multipath-tools sanlock lvm2 lvm2-lockd", "!error")
	f.want(f.read(presetFile), "disable sanlock.service")
}

func TestOtherDistribution(t *testing.T) {
	f := newFixture(t, distro.Other, 0)
	f.want(f.setup(confirmed, "load-balancers"), "package names of Test OS are unknown", "haproxy")
}
