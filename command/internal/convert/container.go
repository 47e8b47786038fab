package convert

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

// This file converts the Docker settings that Nomad and Compose share.

// Docker has no limits on memory and processes by default, but a Berth task always has both.
const (
	unlimitedMemory = "1TiB"
	unlimitedPIDs   = "65536"
)

// formatSize formats a number of bytes, rounded up to MiB.
func formatSize(bytes float64) string { return fmt.Sprintf("%.0fMiB", math.Ceil(bytes/(1<<20))) }

func addMount(config *block, source, target string, readOnly bool) *block {
	b := config.add("mount", "")
	b.setText("host_path", source)
	b.setText("path", target)
	if !readOnly {
		b.setExpr("writable", "true")
	}
	return b
}

// runtimeSocket matches the paths through which a program inspects a runtime's containers: the
// runtime's socket, the socket's directory, or the runtime's state.
var runtimeSocket = regexp.MustCompile(`/(docker|dockershim|cri-dockerd|podman|containerd|crio|balena(-engine)?)\.sock(\.ttrpc)?$|` +
	`^(/var)?/run/(user/[^/]+/|k3s/)?(docker|podman|containerd|crio)/?$|^/var/lib/(docker(/containers)?|containerd|containers(/storage)?)/?$`)

func (c *converter) hostMount(config *block, n *node, source, target string, readOnly bool) *block {
	b := addMount(config, source, target, readOnly)
	if runtimeSocket.MatchString(source) {
		c.socketMount(config, b, n, source)
	} else {
		c.once(Step, b, n, "create or copy %s on the node, and list it in the agent's container.host_paths", source)
	}
	return b
}

// propagation sets the propagation mode of a mount in config. Call it after privileges.
func (c *converter) propagation(config, mount *block, n *node, mode string) {
	switch {
	case mode == "" || mode == "rprivate":
	case mode == "rslave" || mode == "rshared" && config.has("privileged"):
		mount.setText("propagation", mode)
	case mode == "rshared" && !config.has("cap_add"): // the container cannot mount anything
		mount.setText("propagation", "rslave")
	default:
		c.note(config, n, "not converted: propagation %s; Berth has rprivate, rslave and, with privileged, rshared", mode)
	}
}

var (
	noNewPrivileges     = regexp.MustCompile(`^no-new-privileges([:=]true)?$`)
	disabledConfinement = regexp.MustCompile(`^(apparmor[:=]unconfined|label[:=].*|no-new-privileges[:=]false)$`)
)

// privileges converts privileged, cap_add, cap_drop, group_add and security_opt.
func (c *converter) privileges(b *block, n *node) {
	if privileged := n.get("privileged"); privileged != nil && privileged.text() != "false" {
		b.set("privileged", privileged)
		c.remark(Step, b, privileged, "the agent needs container.allow_privileged")
	}
	if added := n.texts("cap_add"); len(added) > 0 {
		b.setList("cap_add", added)
		c.remark(Step, b, n.peek("cap_add"), "capabilities beyond Docker's defaults must be in the agent's container.allow_capabilities")
	}
	b.setList("cap_drop", n.texts("cap_drop"))
	b.setList("group_add", n.texts("group_add"))
	for _, option := range n.all(scalarNode, "security_opt") {
		switch text := option.text(); {
		case noNewPrivileges.MatchString(text):
			b.setExpr("no_new_privileges", "true")
		case strings.Replace(text, ":", "=", 1) == "seccomp=unconfined":
			b.setText("seccomp", "unconfined")
			c.remark(Step, b, option, "the agent needs container.allow_privileged")
		case disabledConfinement.MatchString(text): // containers have no AppArmor profile or SELinux label
		case strings.HasPrefix(text, "seccomp"):
			c.omit(Step, b, option, `set seccomp = file("PROFILE.json") with the profile in the OCI format, and container.allow_privileged on the agent`)
		default:
			c.drop(b, option, "Berth has no equivalent of %s", text)
		}
	}
}

// sysctl converts a kernel parameter, unless Berth would reject it.
func (c *converter) sysctl(b *block, n *node, name, value string, bridged bool) {
	rejected := false
	(&berthv1.ContainerConfig{Sysctls: map[string]string{name: value}}).Check(!bridged, func(_, _, _ string) {
		rejected = true
		c.omit(Step, b, n, "a container cannot set it; run on the node: sysctl -w %s=%q", name, value)
	})
	if !rejected {
		b.setEntry("sysctls", name, value)
	}
}

// runtime converts the name of a container runtime.
func (c *converter) runtime(b *block, n *node) {
	if b.set("runtime", n); n != nil && n.text() != "runc" {
		c.remark(Step, b, n, "the runtime %s must be installed on the node, and named in the agent's container.runtimes unless it is runsc or kata", n.text())
	}
}

// goArch returns the GOARCH name of an architecture.
func goArch(name string) string {
	return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}[name], name)
}

// owner returns USER or USER:GROUP for IDs that may be empty.
func owner(uid, gid string) string {
	if gid == "" {
		return uid
	}
	return cmp.Or(uid, "0") + ":" + gid
}

// parseBytes parses a size in Docker's notation, such as 10m. It returns 0 if text is not one.
func parseBytes(text string) float64 {
	var size types.UnitBytes
	if size.DecodeMapstructure(text) != nil {
		return 0
	}
	return float64(size)
}

// addTmpfs adds a tmpfs block. A size or mode of 0 selects the default.
func addTmpfs(config *block, target string, bytes, mode float64) *block {
	b := config.add("tmpfs", "")
	b.setText("path", absolute(target))
	if bytes > 0 {
		b.setText("size", formatSize(bytes))
	}
	if mode > 0 {
		b.setText("mode", fmt.Sprintf("%04o", int(mode)&0o7777))
	}
	return b
}

// tmpfs converts PATH[:OPTIONS].
func (c *converter) tmpfs(config *block, n *node, text string) {
	target, options, _ := strings.Cut(text, ":")
	b := addTmpfs(config, target, 0, 0)
	ids := map[string]string{}
	for option := range strings.SplitSeq(options, ",") {
		switch key, value, _ := strings.Cut(option, "="); {
		case key == "size" && parseBytes(value) > 0:
			b.setText("size", formatSize(parseBytes(value)))
		case key == "mode":
			b.setText("mode", value)
		case key == "uid" || key == "gid":
			ids[key] = value
		case option == "noexec":
			c.remark(Info, b, n, "not converted: the option noexec, so programs in it can run")
		case !slices.Contains([]string{"", "rw", "exec", "nosuid", "nodev", "noatime"}, option):
			c.note(b, n, "not converted: the option %s", option)
		}
	}
	b.setText("owner", owner(ids["uid"], ids["gid"]))
}

// killSignal sets a task's kill_signal from a name or a number.
func (c *converter) killSignal(task *block, n *node, text string) {
	name := signalName(text)
	if number, err := strconv.Atoi(text); err == nil {
		name = unix.SignalName(syscall.Signal(number))
	}
	if unix.SignalNum(name) != 0 {
		task.setText("kill_signal", name)
	} else if text != "" {
		c.drop(task, n, "Berth cannot send the signal %s", text)
	}
}

// setEnv sets an environment variable of a task, unless Berth reserves its name.
func (c *converter) setEnv(task *block, n *node, name, value string) {
	if strings.HasPrefix(name, "BERTH_") {
		c.drop(task, n, "the prefix BERTH_ is reserved")
		return
	}
	task.setEntry("env", name, value)
}

// logging converts Docker's logging settings, whose keys differ between Compose and Nomad.
func (c *converter) logging(task *block, n *node, driverKey, optionsKey string) {
	if driver := n.get(driverKey).text(); !slices.Contains([]string{"", "json-file", "local", "k8s-file", "nomad"}, driver) {
		c.logDriver(task, n, driver)
		return
	}
	for _, option := range n.entries(optionsKey) {
		switch text := option.text(); {
		case option.name == "max-size" && parseBytes(text) > 0:
			task.section("logs").setText("max_file_size", formatSize(parseBytes(text)))
		case option.name == "max-file":
			task.section("logs").setText("max_files", text)
		default:
			c.omit(Info, task, option, "output is kept as it is for berth logs")
		}
	}
}

// routingLabel matches the labels and service tags that reverse proxies read.
var routingLabel = regexp.MustCompile(`^(traefik\.|caddy|urlprefix-)`)

// labelReaders lists the programs that act on a container because of its labels.
var labelReaders = []struct {
	label *regexp.Regexp
	alternative
}{
	{regexp.MustCompile(`^autoheal$`), alternative{Step, `autoheal cannot see Berth's containers; to restart the task when it is unhealthy, set on = "both" in its check, or add a check with type = "image" and that setting`}},
	{regexp.MustCompile(`^com\.centurylinklabs\.watchtower\.enable$|^io\.containers\.autoupdate$`), alternative{Step, "to keep the image updated, " + updateStep}},
	{regexp.MustCompile(`^com\.centurylinklabs\.watchtower\.(lifecycle|monitor-only|depends-on)`), alternative{Differs, "Watchtower's hooks, dependencies and notifications have no replacement"}},
	{regexp.MustCompile(`^diun\.enable$`), alternative{Step, `Diun cannot see Berth's containers; add "- name: IMAGE", with the options of any other diun labels, to the YAML file in Diun's providers.file.filename`}},
	{regexp.MustCompile(`^(wud|ofelia|deck-chores|docker-volume-backup|homepage|sablier|tsdproxy|kuma)\.`), alternative{Differs, "the program that reads this label cannot see Berth's containers; configure it with a file instead"}},
}

// labels reports a container's labels, which matter only to programs that read them from Docker.
func (c *converter) labels(task *block, n *node) {
	labels := n.peek("labels")
	if slices.ContainsFunc(labels.items(), func(label *node) bool {
		return !label.used && routingLabel.MatchString(label.name) && !traefikSwitch.MatchString(label.name)
	}) {
		c.drop(task, labels, "a proxy cannot read labels from Berth; put the routes in its configuration file")
	}
	for _, reader := range labelReaders {
		if i := slices.IndexFunc(labels.items(), func(label *node) bool {
			return !label.used && reader.label.MatchString(label.name) && label.text() != "false"
		}); i >= 0 {
			c.remark(reader.kind, task, labels.children[i], "%s", reader.text)
		}
	}
}
