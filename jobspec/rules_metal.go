package jobspec

import (
	"cmp"
	"net"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	storedImage = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9._-]*(@sha256:[0-9a-f]{64})?$`)
	linkName    = resource.Pattern(`^[A-Za-z0-9][A-Za-z0-9._-]{0,14}$`)
)

// metalDefaults requests whole machines, and extends the timeouts for their slow boot and shutdown.
func metalDefaults(g *berthv1.Group, t *berthv1.Task) {
	g.WholeNode = true
	if t.GetKillTimeout() == nil {
		t.KillTimeout = durationpb.New(berthv1.DefaultVMShutdownTimeout)
	}
	if u := g.GetUpdate(); u != nil && u.HealthyDeadline == nil && u.ProgressDeadline == nil {
		u.HealthyDeadline, u.ProgressDeadline = durationpb.New(45*time.Minute), durationpb.New(time.Hour)
	}
}

// metalLive classifies a config change. Only a new image or generation reinstalls the machine; any
// other change is accepted in place.
func metalLive(before, after proto.Message) (changes []string, obstacle string) {
	old, next := before.(*berthv1.MetalConfig), after.(*berthv1.MetalConfig)
	switch {
	case !next.SameSystem(old.Payload(), old.GetGeneration()):
		return nil, "another image or generation reinstalls the machine"
	case !proto.Equal(old, next):
		return []string{"the config applies at the next installation"}, ""
	}
	return nil, ""
}

// metalTask checks one task with the metal driver.
type metalTask struct {
	*checker
	path string
}

func (m metalTask) reject(field, remedy, format string, args ...any) {
	m.add(m.path+".config."+field, remedy, format, args...)
}

func (c *checker) metal(job *berthv1.Job, t *berthv1.Task, at string) {
	config, ok := configOf(t).(*berthv1.MetalConfig)
	if !ok {
		return
	}
	m := metalTask{c, at}
	for _, g := range job.GetGroups() {
		if slices.Contains(g.GetTasks(), t) {
			m.unsupportedSettings(job, g, t)
			m.groupNetwork(g.GetNetwork(), config)
		}
	}
	m.bootSource(config)
	m.disks(config)
	m.links(config.GetNetwork())
}

// unsupportedSettings rejects the settings that need an agent, or that would move instances off
// their machines.
func (m metalTask) unsupportedSettings(job *berthv1.Job, g *berthv1.Group, t *berthv1.Task) {
	const useCloudInit = "configure this in the installed operating system with cloud_init"
	canary := func(u *berthv1.UpdateStrategy) bool { return strings.Trim(u.GetCanary(), "0%") != "" }
	for _, s := range []struct {
		set             bool
		feature, remedy string
	}{
		{job.GetType() != berthv1.Job_service, "job type " + job.GetType().String(), `use type = "service"`},
		{len(g.GetTasks()) > 1, "other tasks in the group", "add a join block and run the other tasks as a separate job"},
		{g.GetGang() || job.GetGang(), "gang", "use a reservation to hold the machines"},
		{canary(g.GetUpdate()) || g.GetUpdate() == nil && canary(job.GetUpdate()), "canaries", "use max_parallel"},
		{g.GetEphemeral(), "ephemeral", "erase the disks with berth machine clean"},
		{g.GetStateful().GetStickyDisk() || g.GetStateful().GetRecycle() != nil, "sticky_disk and recycle", "a machine keeps its disks until it is cleaned"},
		{len(g.GetServices()) > 0, "services", useCloudInit},
		{len(t.GetArtifacts())+len(t.GetTemplates()) > 0, "artifacts and templates", useCloudInit},
		{len(t.GetEnv()) > 0 || t.GetUser() != "", "env and user", useCloudInit},
	} {
		if s.set {
			m.add(m.path+".driver", s.remedy, "driver metal does not support %s", s.feature)
		}
	}
}

// groupNetwork accepts one attachment, without the settings that need a port in Open vSwitch.
func (m metalTask) groupNetwork(n *berthv1.Network, config *berthv1.MetalConfig) {
	field, a := m.path+".driver", cmp.Or(n.GetAttachments()...)
	switch {
	case n == nil:
	case a == nil || !proto.Equal(n, &berthv1.Network{Mode: n.GetMode(), Attachments: n.GetAttachments()}):
		m.add(field, "use the network block in config", "driver metal does not support the group's network block, except for attach")
	case len(n.GetAttachments()) > 1:
		m.add(field, "connect the other networks with a router", "driver metal supports only one attach block")
	case config.GetNetboot() != nil:
		m.add(field, "use an image", "an installer cannot be configured for an attach block")
	case !proto.Equal(a, &berthv1.NetworkAttach{Network: a.GetNetwork(), Address: a.GetAddress(), Addresses: a.GetAddresses(), SecurityGroups: a.GetSecurityGroups()}):
		m.add(field, "remove the other settings", "driver metal supports only address, addresses and security_groups in an attach block")
	}
}

func (m metalTask) bootSource(config *berthv1.MetalConfig) {
	boot := config.GetNetboot()
	if (config.GetImage() == "") == (boot == nil) {
		m.reject("image", "", "set exactly one of image and netboot")
	}
	for _, ref := range [][2]string{{"image", config.GetImage()}, {"netboot.kernel", boot.GetKernel()}, {"netboot.initrd", boot.GetInitrd()}} {
		if ref[1] != "" && !storedImage.MatchString(ref[1]) {
			m.reject(ref[0], "import it with berth image import, and use its name", "%q is not the name of an image", syntax.Clip(ref[1]))
		}
	}
	if strings.ContainsFunc(boot.GetCmdline(), unicode.IsControl) {
		m.reject("netboot.cmdline", "use a single line", "the command line contains a control character")
	}
	imageOnly := config.GetRootDisk() != nil || len(config.GetKeepDisks())+len(config.GetWipeDisks()) > 0 ||
		config.GetCloudInit() != nil || config.GetNetwork() != nil || config.GetJoin() != nil
	if boot != nil && imageOnly {
		m.reject("netboot", "configure the installer through cmdline", "root_disk, keep_disks, wipe_disks, cloud_init, network and join apply only to an image")
	}
	if hostname := config.GetCloudInit().GetHostname(); !strings.Contains(hostname, "${") {
		m.name(hostname, "hostname", m.path+".config.cloud_init.hostname")
	}
	keys := slices.Clone(config.GetCloudInit().GetSshKeys())
	for _, user := range config.GetCloudInit().GetUsers() {
		keys = append(keys, user.GetSshKeys()...)
	}
	for _, key := range keys {
		if strings.ContainsAny(key, "\r\n") || len(strings.Fields(key)) < 2 {
			m.reject("cloud_init", `use one line, such as "ssh-ed25519 AAAA... name"; trimspace removes a final newline`, "invalid SSH public key")
		}
	}
	m.name(config.GetJoin().GetPool(), "pool", m.path+".config.join.pool")
	m.keys(config.GetJoin().GetMeta(), m.path+".config.join.meta")
}

func (m metalTask) disks(config *berthv1.MetalConfig) {
	hints := config.GetRootDisk()
	if limit := hints.GetMaxSizeMib(); limit > 0 && limit < hints.GetMinSizeMib() {
		m.reject("root_disk.max_size", "", "max_size is below min_size")
	}
	m.globs("root_disk.model", hints.GetModel())
	m.globs("keep_disks", config.GetKeepDisks()...)
	m.globs("wipe_disks", config.GetWipeDisks()...)
}

func (m metalTask) globs(field string, patterns ...string) {
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil {
			m.reject(field, "", "invalid glob pattern %q", syntax.Clip(pattern))
		}
	}
}

func (m metalTask) links(n *berthv1.MetalNetwork) {
	kinds := map[string]string{}
	declare := func(kind, name string, ip *berthv1.MetalAddressing) string {
		field := "network." + kind + "s[" + name + "]"
		if !linkName.MatchString(name) || kinds[name] != "" {
			m.reject(field, "use a unique name of at most 15 letters, digits, dots, hyphens and underscores", "invalid or duplicate link name %q", syntax.Clip(name))
		}
		kinds[name] = kind
		m.addressing(field+".ip", ip)
		return field
	}
	for _, link := range n.GetInterfaces() {
		field := declare("interface", link.GetName(), link.GetIp())
		if _, err := net.ParseMAC(link.GetMac()); err != nil && isLiteral(link.GetMac()) {
			m.reject(field+".mac", "", "invalid MAC address %q", syntax.Clip(link.GetMac()))
		}
		m.globs(field, link.GetSwitch(), link.GetPort())
	}
	for _, bond := range n.GetBonds() {
		field := declare("bond", bond.GetName(), bond.GetIp())
		for _, member := range bond.GetInterfaces() {
			if kinds[member] != "interface" {
				m.reject(field+".interfaces", "declare it with an interface block", "%q is not an interface, or is already in a bond", syntax.Clip(member))
			}
			kinds[member] = "member"
		}
	}
	for _, vlan := range n.GetVlans() {
		field := declare("vlan", vlan.GetName(), vlan.GetIp())
		if kind := kinds[vlan.GetLink()]; kind != "interface" && kind != "bond" && vlan.GetLink() != "" {
			m.reject(field+".link", "", "%q is neither a bond nor an interface outside a bond", syntax.Clip(vlan.GetLink()))
		}
	}
	for _, address := range n.GetNameservers() {
		if _, err := netip.ParseAddr(address); err != nil {
			m.reject("network.nameservers", "", "invalid IP address %q", syntax.Clip(address))
		}
	}
}

// isLiteral reports whether text is set and has no ${...} reference. Text with a reference is
// checked after expansion.
func isLiteral(text string) bool { return text != "" && !strings.Contains(text, "${") }

func (m metalTask) addressing(field string, ip *berthv1.MetalAddressing) {
	for _, address := range ip.GetAddresses() {
		if _, err := netip.ParsePrefix(address); err != nil && !strings.Contains(address, "${") {
			m.reject(field+".addresses", `use the form "10.0.0.5/24"`, "invalid address %q", syntax.Clip(address))
		}
	}
	if _, err := netip.ParseAddr(ip.GetGateway()); err != nil && isLiteral(ip.GetGateway()) {
		m.reject(field+".gateway", "", "invalid IP address %q", syntax.Clip(ip.GetGateway()))
	}
}
