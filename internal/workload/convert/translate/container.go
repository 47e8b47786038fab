package translate

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// KeptWatcher describes the replacement for autoheal or Watchtower if its container stays in the job.
func (c *Converter) KeptWatcher(b *Block, n *Node, image string) {
	switch {
	case AutohealImage.MatchString(image):
		c.Remark(Step, b, n, HealStep)
	case WatchtowerImage.MatchString(image):
		c.Remark(Step, b, n, "for each task that Watchtower updated, %s", UpdateStep)
	default:
		return
	}
	c.Note(b, n, "this task acts only on the containers that remain in Docker; if there are none, do not run it")
}

// Docker has no limits on memory and processes by default, but a Berth task always has both.
const (
	UnlimitedMemory = "1TiB"
	UnlimitedPIDs   = "65536"
)

// FormatSize formats a number of bytes, rounded up to MiB.
func FormatSize(bytes float64) string { return fmt.Sprintf("%.0fMiB", math.Ceil(bytes/(1<<20))) }

// AddMount adds a mount block to the config of a task.
func AddMount(config *Block, source, target string, readOnly bool) *Block {
	b := config.Add("mount", "")
	b.SetText("host_path", source)
	b.SetText("path", target)
	if !readOnly {
		b.SetExpr("writable", "true")
	}
	return b
}

// RuntimeSocket matches the paths through which a program inspects a runtime's containers: the
// runtime's socket, the socket's directory, or the runtime's state.
var RuntimeSocket = regexp.MustCompile(`/(docker|dockershim|cri-dockerd|podman|containerd|crio|balena(-engine)?)\.sock(\.ttrpc)?$|` +
	`^(/var)?/run/(user/[^/]+/|k3s/)?(docker|podman|containerd|crio)/?$|^/var/lib/(docker(/containers)?|containerd|containers(/storage)?)/?$`)

// HostMount is like AddMount for a path on the host.
func (c *Converter) HostMount(config *Block, n *Node, source, target string, readOnly bool) *Block {
	b := AddMount(config, source, target, readOnly)
	if RuntimeSocket.MatchString(source) {
		c.socketMount(config, b, n, source)
	} else {
		c.Once(Step, b, n, "create or copy %s on the node, and list it in the agent's container.host_paths", source)
	}
	return b
}

// Propagation sets the propagation mode of a mount in config. Call it after privileges.
func (c *Converter) Propagation(config, mount *Block, n *Node, mode string) {
	switch {
	case mode == "" || mode == "rprivate":
	case mode == "rslave" || mode == "rshared" && config.Has("privileged"):
		mount.SetText("propagation", mode)
	case mode == "rshared" && !config.Has("cap_add"): // the container cannot mount anything
		mount.SetText("propagation", "rslave")
	default:
		c.Note(config, n, "not converted: propagation %s; Berth has rprivate, rslave and, with privileged, rshared", mode)
	}
}

var (
	noNewPrivileges     = regexp.MustCompile(`^no-new-privileges([:=]true)?$`)
	disabledConfinement = regexp.MustCompile(`^(apparmor[:=]unconfined|label[:=].*|no-new-privileges[:=]false)$`)
)

// Privileges converts privileged, cap_add, cap_drop, group_add and security_opt.
func (c *Converter) Privileges(b *Block, n *Node) {
	if privileged := n.Get("privileged"); privileged != nil && privileged.Text() != "false" {
		b.Set("privileged", privileged)
		c.Remark(Step, b, privileged, "the agent needs container.allow_privileged")
	}
	if added := n.Texts("cap_add"); len(added) > 0 {
		b.SetList("cap_add", added)
		c.Remark(Step, b, n.Peek("cap_add"), "capabilities beyond Docker's defaults must be in the agent's container.allow_capabilities")
	}
	b.SetList("cap_drop", n.Texts("cap_drop"))
	b.SetList("group_add", n.Texts("group_add"))
	for _, option := range n.All(ScalarNode, "security_opt") {
		switch text := option.Text(); {
		case noNewPrivileges.MatchString(text):
			b.SetExpr("no_new_privileges", "true")
		case strings.Replace(text, ":", "=", 1) == "seccomp=unconfined":
			b.SetText("seccomp", "unconfined")
			c.Remark(Step, b, option, "the agent needs container.allow_privileged")
		case disabledConfinement.MatchString(text): // containers have no AppArmor profile or SELinux label
		case strings.HasPrefix(text, "seccomp"):
			c.Omit(Step, b, option, `set seccomp = file("PROFILE.json") with the profile in the OCI format, and container.allow_privileged on the agent`)
		default:
			c.Drop(b, option, "Berth has no equivalent of %s", text)
		}
	}
}

// Sysctl converts a kernel parameter, unless Berth would reject it.
func (c *Converter) Sysctl(b *Block, n *Node, name, value string, bridged bool) {
	rejected := false
	(&berthv1.ContainerConfig{Sysctls: map[string]string{name: value}}).Check(!bridged, func(_, _, _ string) {
		rejected = true
		c.Omit(Step, b, n, "a container cannot set it; run on the node: sysctl -w %s=%q", name, value)
	})
	if !rejected {
		b.SetEntry("sysctls", name, value)
	}
}

// Runtime converts the name of a container runtime.
func (c *Converter) Runtime(b *Block, n *Node) {
	if b.Set("runtime", n); n != nil && n.Text() != "runc" {
		c.Remark(Step, b, n, "the runtime %s must be installed on the node, and named in the agent's container.runtimes unless it is runsc or kata", n.Text())
	}
}

// GoArch returns the GOARCH name of an architecture.
func GoArch(name string) string {
	return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}[name], name)
}

// Owner returns USER or USER:GROUP for IDs that may be empty.
func Owner(uid, gid string) string {
	if gid == "" {
		return uid
	}
	return cmp.Or(uid, "0") + ":" + gid
}

// ParseBytes parses a size in Docker's notation, such as 10m. It returns 0 if text is not one.
func ParseBytes(text string) float64 {
	var size types.UnitBytes
	if size.DecodeMapstructure(text) != nil {
		return 0
	}
	return float64(size)
}

// AddTmpfs adds a tmpfs block. A size or mode of 0 selects the default.
func AddTmpfs(config *Block, target string, bytes, mode float64) *Block {
	b := config.Add("tmpfs", "")
	b.SetText("path", Absolute(target))
	if bytes > 0 {
		b.SetText("size", FormatSize(bytes))
	}
	if mode > 0 {
		b.SetText("mode", fmt.Sprintf("%04o", int(mode)&0o7777))
	}
	return b
}

// Tmpfs converts PATH[:OPTIONS].
func (c *Converter) Tmpfs(config *Block, n *Node, text string) {
	target, options, _ := strings.Cut(text, ":")
	b := AddTmpfs(config, target, 0, 0)
	ids := map[string]string{}
	for option := range strings.SplitSeq(options, ",") {
		switch key, value, _ := strings.Cut(option, "="); {
		case key == "size" && ParseBytes(value) > 0:
			b.SetText("size", FormatSize(ParseBytes(value)))
		case key == "mode":
			b.SetText("mode", value)
		case key == "uid" || key == "gid":
			ids[key] = value
		case option == "noexec":
			c.Remark(Info, b, n, "not converted: the option noexec, so programs in it can run")
		case !slices.Contains([]string{"", "rw", "exec", "nosuid", "nodev", "noatime"}, option):
			c.Note(b, n, "not converted: the option %s", option)
		}
	}
	b.SetText("owner", Owner(ids["uid"], ids["gid"]))
}

// KillSignal sets a task's kill_signal from a name or a number.
func (c *Converter) KillSignal(task *Block, n *Node, text string) {
	name := SignalName(text)
	if number, err := strconv.Atoi(text); err == nil {
		name = unix.SignalName(syscall.Signal(number))
	}
	if unix.SignalNum(name) != 0 {
		task.SetText("kill_signal", name)
	} else if text != "" {
		c.Drop(task, n, "Berth cannot send the signal %s", text)
	}
}

// SetEnv sets an environment variable of a task, unless Berth reserves its name.
func (c *Converter) SetEnv(task *Block, n *Node, name, value string) {
	if strings.HasPrefix(name, "BERTH_") {
		c.Drop(task, n, "the prefix BERTH_ is reserved")
		return
	}
	task.SetEntry("env", name, value)
}

// Logging converts Docker's logging settings, whose keys differ between Compose and Nomad.
func (c *Converter) Logging(task *Block, n *Node, driverKey, optionsKey string) {
	if driver := n.Get(driverKey).Text(); !slices.Contains([]string{"", "json-file", "local", "k8s-file", "nomad"}, driver) {
		c.logDriver(task, n, driver)
		return
	}
	for _, option := range n.Entries(optionsKey) {
		switch text := option.Text(); {
		case option.Name == "max-size" && ParseBytes(text) > 0:
			task.Section("logs").SetText("max_file_size", FormatSize(ParseBytes(text)))
		case option.Name == "max-file":
			task.Section("logs").SetText("max_files", text)
		default:
			c.Omit(Info, task, option, "output is kept as it is for berth logs")
		}
	}
}

// RoutingLabel matches the labels and service tags that reverse proxies read.
var RoutingLabel = regexp.MustCompile(`^(traefik\.|caddy|urlprefix-)`)

// labelReaders lists the programs that act on a container because of its labels.
var labelReaders = []struct {
	label *regexp.Regexp
	Alternative
}{
	{regexp.MustCompile(`^autoheal$`), Alternative{Step, `autoheal cannot see Berth's containers; to restart the task when it is unhealthy, set on = "both" in its check, or add a check with type = "image" and that setting`}},
	{regexp.MustCompile(`^com\.centurylinklabs\.watchtower\.enable$|^io\.containers\.autoupdate$`), Alternative{Step, "to keep the image updated, " + UpdateStep}},
	{regexp.MustCompile(`^com\.centurylinklabs\.watchtower\.(lifecycle|monitor-only|depends-on)`), Alternative{Differs, "Watchtower's hooks, dependencies and notifications have no replacement"}},
	{regexp.MustCompile(`^diun\.enable$`), Alternative{Step, `Diun cannot see Berth's containers; add "- name: IMAGE", with the options of any other diun labels, to the YAML file in Diun's providers.file.filename`}},
	{regexp.MustCompile(`^(wud|ofelia|deck-chores|docker-volume-backup|homepage|sablier|tsdproxy|kuma)\.`), Alternative{Differs, "the program that reads this label cannot see Berth's containers; configure it with a file instead"}},
}

// Labels reports a container's labels, which matter only to programs that read them from Docker.
func (c *Converter) Labels(task *Block, n *Node) {
	labels := n.Peek("labels")
	if slices.ContainsFunc(labels.Items(), func(label *Node) bool {
		return !label.Used && RoutingLabel.MatchString(label.Name) && !traefikSwitch.MatchString(label.Name)
	}) {
		c.Drop(task, labels, "a proxy cannot read labels from Berth; put the routes in its configuration file")
	}
	for _, reader := range labelReaders {
		if i := slices.IndexFunc(labels.Items(), func(label *Node) bool {
			return !label.Used && reader.label.MatchString(label.Name) && label.Text() != "false"
		}); i >= 0 {
			c.Remark(reader.Kind, task, labels.Children[i], "%s", reader.Text)
		}
	}
}
