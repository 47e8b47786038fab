package distro

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRemedyFollowsTheRelease(t *testing.T) {
	const (
		apt = "run: apt install containernetworking-plugins iptables restic"
		dnf = "run: dnf install containernetworking-plugins iptables-nft restic"
	)
	for osRelease, want := range map[string]string{
		"ID=debian":                               apt,
		"ID=raspbian\nID_LIKE=debian":             apt,
		"ID=linuxmint\nID_LIKE=\"ubuntu debian\"": "enable Ubuntu's component universe, and " + apt,
		"ID=fedora\nVERSION_ID=42":                dnf,
		"ID=\"ol\"\nVERSION_ID=\"9.4\"":           "enable EPEL, and " + dnf,
		"ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"10.0\"": "unpack a release of github.com/containernetworking/plugins into /opt/cni/bin; " +
			"enable EPEL, and run: dnf install iptables-nft kernel-modules-extra-6.12.0-55.el10.x86_64 restic",
		"ID=arch": "install this distribution's equivalent of Debian's containernetworking-plugins iptables restic",
	} {
		r := Detect(fstest.MapFS{"usr/lib/os-release": {Data: []byte(osRelease)}, "proc/sys/kernel/osrelease": {Data: []byte("6.12.0-55.el10.x86_64\n")}})
		if got := r.Remedy(CNIPlugins, IPTables, Restic, IPTables); got != want {
			t.Errorf("%q:\n got %s\nwant %s", osRelease, got, want)
		}
	}
}

func TestEveryComponentHasASource(t *testing.T) {
	for _, r := range []Release{{Family: Debian}, {Family: Ubuntu}, {Family: RHEL, Major: 9}, {Family: RHEL, Major: 10}} {
		for c := range table {
			if s := r.Source(Component(c)); (len(s.Packages) == 0) == (s.Manual == "") || s.Manual != "" && len(s.Programs) == 0 {
				t.Errorf("component %d on %+v: %+v", c, r, s)
			}
		}
	}
}

func TestComponentsFollowTheArchitecture(t *testing.T) {
	r := Release{Family: Debian, Arch: "arm64"}
	got := r.Components(VMs, Agent)
	if !slices.Contains(got, QEMU("arm64")) || !slices.Contains(got, UEFI("arm64")) || strings.Contains(r.Remedy(got...), "x86") {
		t.Errorf("got %s", r.Remedy(got...))
	}
}

func TestVirtiofsdFollowsTheVersion(t *testing.T) {
	for osRelease, want := range map[string]string{
		"ID=debian\nVERSION_ID=12": "qemu-system-common", "ID=debian\nVERSION_ID=13": "virtiofsd", "ID=raspbian\nID_LIKE=debian\nVERSION_ID=40": "qemu-system-common",
		"ID=ubuntu\nVERSION_ID=22.04": "qemu-system-common", "ID=ubuntu\nVERSION_ID=24.04": "virtiofsd", "ID=rhel\nVERSION_ID=9.4": "virtiofsd",
	} {
		if got := Detect(fstest.MapFS{"etc/os-release": {Data: []byte(osRelease)}}).Source(Virtiofsd).Packages; !slices.Equal(got, []string{want}) {
			t.Errorf("%q: got %s, want %s", osRelease, got, want)
		}
	}
}
