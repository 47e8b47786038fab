package distro

import (
	"slices"
	"strings"
)

// Feature is a set of components that `berth host setup` installs together.
type Feature string

// The features. Every host gets Base.
const (
	Base          Feature = "base"
	Containers    Feature = "containers"
	VMs           Feature = "vms"
	Networks      Feature = "networks"
	Storage       Feature = "storage"
	LoadBalancers Feature = "load-balancers"
	Sites         Feature = "sites"
	// CephHost is for the hosts that store Ceph's data. It is never a default.
	CephHost Feature = "ceph"
	SAN      Feature = "san"
)

// Features lists the features that an operator can choose.
var Features = []Feature{Containers, VMs, Networks, Storage, LoadBalancers, Sites, CephHost, SAN}

// Role is a set of the daemons that a host runs.
type Role int

// The roles.
const (
	Agent Role = 1 << iota
	Server
)

// Component is software that Berth runs or reads, independent of how it is packaged.
type Component int

// The components.
const (
	Certificates Component = iota
	Kmod
	CNIPlugins
	IPTables
	Containerd
	ContainerInit
	DebianArchive
	QEMUAMD64
	QEMUARM64
	UEFIAMD64
	UEFIARM64
	QEMUImg
	SWTPM
	OVNCentral
	OVNHost
	Filesystems
	StorageDaemon
	Cryptsetup
	Restic
	Ceph
	HAProxy
	GoBGP
	StrongSwan
	Tayga
	Git
	LXCFS
	ISCSI
	Multipath
	Busybox
	CephDaemons
	CephGateway
	CephMDS
	CephFUSE
	Virtiofsd
	SharedLVM
	CephMirror
	Catatonit
	Bindfs
	VirtiofsBindfs
	SquashFS
)

// The repositories that a default installation may lack.
const (
	universe   = "Ubuntu's component universe"
	epel       = "EPEL"
	epelDocker = "EPEL or Docker's repository"
	nfvSIG     = "the CentOS NFV SIG's repository or Red Hat's Fast Datapath"
	cephRepo   = "a Ceph repository"
)

// row has the package names of a component. Ubuntu's are Debian's.
type row struct {
	feature Feature // empty if it is installed only by hand
	roles   Role
	arch    string // the only host architecture on which its feature installs it

	debian, ubuntuRepository string
	rhel, rhelRepository     string
}

var table = [...]row{
	Certificates:  {Base, Agent | Server, "", "ca-certificates", "", "ca-certificates", ""},
	Kmod:          {Base, Agent, "", "kmod", "", "kmod", ""},
	CNIPlugins:    {Base, Agent, "", "containernetworking-plugins", universe, "containernetworking-plugins", ""},
	IPTables:      {Base, Agent, "", "iptables", "", "iptables-nft", ""},
	Containerd:    {Containers, Agent, "", "containerd runc", "", "containerd runc", epelDocker},
	ContainerInit: {Containers, Agent, "", "tini", universe, "tini-static", epel},
	Catatonit:     {Containers, Agent, "", "catatonit", universe, "catatonit", ""},
	Bindfs:        {Containers, Agent, "", "bindfs", universe, "bindfs", epel},
	DebianArchive: {Containers, Server, "", "apt dpkg debian-archive-keyring", universe, "apt dpkg debian-keyring", epel},
	QEMUAMD64:     {VMs, Agent, "amd64", "qemu-system-x86", "", "qemu-kvm", ""},
	QEMUARM64:     {VMs, Agent, "arm64", "qemu-system-arm ipxe-qemu", "", "qemu-kvm", ""},
	UEFIAMD64:     {VMs, Agent, "amd64", "ovmf", "", "edk2-ovmf", ""},
	UEFIARM64:     {VMs, Agent, "arm64", "qemu-efi-aarch64", "", "edk2-aarch64", ""},
	QEMUImg:       {VMs, Agent, "", "qemu-utils", "", "qemu-img", ""},
	SWTPM:         {VMs, Agent, "", "swtpm", "", "swtpm", ""},
	// These RPMs have the version in their names, such as ovn24.03-host, so dnf finds them by a file.
	OVNCentral:  {Networks, Server, "", "ovn-central", "", "/usr/bin/ovn-northd", nfvSIG},
	OVNHost:     {Networks, Agent, "", "ovn-host openvswitch-switch logrotate", "", "/usr/bin/ovn-controller /usr/sbin/ovs-vswitchd logrotate", nfvSIG},
	Filesystems: {Storage, Agent, "", "xfsprogs e2fsprogs util-linux", "", "xfsprogs e2fsprogs util-linux", ""},
	// qemu-storage-daemon is in qemu-system-common on Debian 12, and in qemu-utils on Debian 13.
	StorageDaemon:  {Storage, Agent, "", "qemu-utils qemu-system-common", "", "qemu-img", ""},
	Cryptsetup:     {Storage, Agent, "", "cryptsetup-bin", "", "cryptsetup", ""},
	Restic:         {Storage, Agent | Server, "", "restic", universe, "restic", epel},
	Ceph:           {Storage, Agent, "", "ceph-common qemu-block-extra", "", "ceph-common qemu-kvm-block-rbd", cephRepo},
	HAProxy:        {LoadBalancers, Agent, "", "haproxy", "", "haproxy", ""},
	GoBGP:          {Sites, Agent, "", "gobgpd", universe, "", ""},
	StrongSwan:     {Sites, Agent, "", "charon-systemd libcharon-extra-plugins libstrongswan-standard-plugins", universe, "strongswan strongswan-libipsec", epel},
	Tayga:          {Sites, Agent, "", "tayga", universe, "tayga", epel},
	Git:            {"", Agent, "", "git", "", "git-core", ""},
	LXCFS:          {"", Agent, "", "lxcfs", universe, "lxcfs", epel},
	ISCSI:          {SAN, Agent, "", "open-iscsi", "", "iscsi-initiator-utils", ""},
	Multipath:      {SAN, Agent, "", "multipath-tools", "", "device-mapper-multipath", ""},
	Busybox:        {"", Agent, "", "busybox-static", "", "busybox", epel},
	CephDaemons:    {CephHost, Agent, "", "ceph-mon ceph-mgr ceph-osd ceph-common", "", "ceph-mon ceph-mgr ceph-osd ceph-common", cephRepo},
	CephGateway:    {CephHost, Agent, "", "radosgw", "", "ceph-radosgw", cephRepo},
	CephMDS:        {CephHost, Agent, "", "ceph-mds", "", "ceph-mds", cephRepo},
	CephFUSE:       {Storage, Agent, "", "ceph-fuse", universe, "ceph-fuse", cephRepo},
	Virtiofsd:      {VMs, Agent, "", "virtiofsd", universe, "virtiofsd", ""},
	VirtiofsBindfs: {VMs, Agent, "", "bindfs", universe, "bindfs", epel},
	SharedLVM:      {SAN, Agent, "", "sanlock lvm2 lvm2-lockd", universe, "sanlock lvm2 lvm2-lockd", ""},
	SquashFS:       {"", Agent, "", "squashfs-tools-ng", universe, "squashfs-tools-ng", epel},
	CephMirror:     {"", Agent, "", "rbd-mirror", "", "rbd-mirror", cephRepo},
}

// Source describes where a release gets a component.
type Source struct {
	Packages []string
	// Repository is the additional repository that has the packages, if any.
	Repository string
	// Manual is the step that installs a component that has no package.
	Manual string
	// Programs exist after the manual step: any one of them is enough.
	Programs []string
}

// CNIDirs lists the directories in which CNI plugins are usually installed.
var CNIDirs = []string{"/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"}

// Source returns where the release gets a component.
func (r Release) Source(c Component) Source {
	t := table[c]
	switch {
	case c == Virtiofsd && (r.Family == Debian && r.Major <= 12 || r.Family == Ubuntu && r.Major <= 22): // QEMU 7 includes it; the package exists in any release
		return Source{Packages: []string{"qemu-system-common"}}
	case r.Family == Ubuntu:
		return Source{Packages: strings.Fields(t.debian), Repository: t.ubuntuRepository}
	case r.Family != RHEL:
		return Source{Packages: strings.Fields(t.debian)}
	case c == GoBGP:
		return Source{Manual: "copy gobgpd and gobgp from a release of github.com/osrg/gobgp to /usr/local/bin", Programs: []string{"gobgpd", "/usr/local/bin/gobgpd"}}
	case c == CNIPlugins && r.Major >= 10:
		s := Source{Manual: "unpack a release of github.com/containernetworking/plugins into " + CNIDirs[0]}
		for _, dir := range CNIDirs {
			s.Programs = append(s.Programs, dir+"/bridge")
		}
		return s
	case c == IPTables && r.Major >= 10: // the xt_* modules, for the running kernel
		return Source{Packages: []string{t.rhel, strings.TrimSuffix("kernel-modules-extra-"+r.Kernel, "-")}}
	case r.Major == 0: // Fedora needs no other repository
		return Source{Packages: strings.Fields(t.rhel)}
	}
	return Source{Packages: strings.Fields(t.rhel), Repository: t.rhelRepository}
}

// Components returns what a host with the roles needs for a feature.
func (r Release) Components(f Feature, roles Role) (components []Component) {
	for c, t := range table {
		if t.feature == f && t.roles&roles != 0 && slices.Contains([]string{"", r.Arch}, t.arch) {
			components = append(components, Component(c))
		}
	}
	return components
}

// QEMU returns the emulator for guests of an architecture, by Go's name.
func QEMU(arch string) Component {
	if arch == "arm64" {
		return QEMUARM64
	}
	return QEMUAMD64
}

// UEFI returns the firmware for guests of an architecture, by Go's name.
func UEFI(arch string) Component {
	if arch == "arm64" {
		return UEFIARM64
	}
	return UEFIAMD64
}
