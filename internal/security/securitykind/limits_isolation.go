package securitykind

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// isolatedDrivers give a task no user ID of the node, if containers have a user namespace.
var isolatedDrivers = []string{"container", "qemu", "metal", "mock"}

// LimitContainers returns a canonical job whose containers have the user namespace, runtime and
// enforced disk size that the limits require. It does not modify its arguments.
func LimitContainers(l *berthv1.Limits, job *berthv1.Job) *berthv1.Job {
	runtime := defaultRuntime(l)
	if !l.GetRequireUserNamespace() && !l.GetEnforceDisk() && runtime == "" {
		return job
	}
	job = proto.CloneOf(job)
	for _, g := range job.GetGroups() {
		if !g.HasContainers() {
			continue
		}
		g.EnforceDisk = g.GetEnforceDisk() || l.GetEnforceDisk()
		g.UserNamespace = g.GetUserNamespace() || l.GetRequireUserNamespace()
		ownNetwork := g.GetUserNamespace()
		for _, t := range g.GetTasks() {
			if fields := t.GetConfig().GetFields(); t.IsContainer() && runtime != "" && fields != nil && fields["runtime"].GetStringValue() == "" {
				fields["runtime"], ownNetwork = structpb.NewStringValue(runtime), true // a sandbox cannot use the host's network
			}
		}
		if ownNetwork && g.GetNetwork() == nil {
			g.Network = &berthv1.Network{Mode: berthv1.NetworkBridge}
		}
	}
	return job
}

// defaultRuntime returns the runtime that the limits give to a container without one, or "" for runc.
func defaultRuntime(l *berthv1.Limits) string {
	if list := l.GetRuntimes(); len(list) > 0 && !slices.Contains([]string{"runc", "all", "none"}, list[0]) {
		return list[0]
	}
	return ""
}

// checkIsolation checks a group against the limits runtimes and require_user_namespace.
func checkIsolation(l *berthv1.Limits, g *berthv1.Group, path string, refuse func(field, format string, args ...any)) {
	for _, t := range g.GetTasks() {
		config, at := t.GetConfig().GetFields(), path+".tasks["+t.GetName()+"].config."
		switch runtime := cmp.Or(config["runtime"].GetStringValue(), "runc"); {
		case !t.IsContainer():
		case !allows(l.GetRuntimes(), runtime):
			refuse(at+"runtime", "allows only the runtimes %s, not %q", strings.Join(l.GetRuntimes(), ", "), runtime)
		case runtime != defaultRuntime(l) || runtime != "runsc" && runtime != "kata":
		// LimitContainers sets the runtime after validation, and these containers would never start.
		case g.NetworkMode() == berthv1.NetworkHost:
			refuse(at+"runtime", `runs containers with the runtime %q, which cannot use the network mode "host"`, runtime)
		case config["pid_mode"].GetStringValue() == "group":
			refuse(at+"pid_mode", "runs containers with the runtime %q, which cannot share a PID namespace", runtime)
		}
	}
	if l.GetRequireUserNamespace() {
		checkUserNamespace(g, func(field, what string) {
			refuse(path+"."+field, "requires user namespaces, so it does not allow %s", what)
		})
	}
}

// checkUserNamespace refuses whatever would give a group's tasks the rights of a user of the node.
func checkUserNamespace(g *berthv1.Group, refuse func(field, what string)) {
	switch {
	case !g.HasContainers():
	case !g.GetUserNamespace():
		refuse("user_namespace", "new containers in a job that was submitted without one")
	case slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack):
		refuse("tasks", "containers and VMs in one group")
	case g.NetworkMode() == berthv1.NetworkHost:
		refuse("network.mode", `containers in the network mode "host"`)
	}
	for _, v := range g.GetVolumes() {
		if v.GetType() == berthv1.VolumeHost && v.GetAccess() != "read-only" {
			refuse("volumes["+v.GetName()+"].access", "writing to a host volume")
		}
	}
	for _, t := range g.GetTasks() {
		task := "tasks[" + t.GetName() + "]"
		if !slices.Contains(isolatedDrivers, t.GetDriver()) && !t.IsMeshSidecar() {
			refuse(task+".driver", fmt.Sprintf("the driver %q", t.GetDriver()))
		}
		if t.IsContainer() {
			checkHostAccess(t.GetConfig().GetFields(), func(field, what string) { refuse(task+".config."+field, what) })
		}
	}
}

// checkHostAccess refuses the parts of a canonical container config that reach the node. A value with a
// reference to a variable could expand to anything.
func checkHostAccess(config map[string]*structpb.Value, refuse func(field, what string)) {
	if config["privileged"].GetBoolValue() {
		refuse("privileged", "privileged containers")
	}
	for _, field := range []string{"pid_mode", "ipc_mode"} {
		if mode := config[field].GetStringValue(); !slices.Contains([]string{"", "private", "group"}, mode) {
			refuse(field, fmt.Sprintf("the %s %q", field, mode))
		}
	}
	if len(config["devices"].GetListValue().GetValues()) > 0 {
		refuse("devices", "the node's device files")
	}
	for i, m := range config["mounts"].GetListValue().GetValues() {
		source := m.GetStructValue().GetFields()["host_path"].GetStringValue()
		own := source
		for _, dir := range []string{"${BERTH_TASK_DIR}", "${BERTH_SECRETS_DIR}"} {
			if rest, ok := strings.CutPrefix(source, dir); ok && (rest == "" || rest[0] == '/') {
				own = "." + rest
			}
		}
		if !filepath.IsLocal(own) || strings.Contains(own, "${") {
			refuse(fmt.Sprintf("mounts[%d].host_path", i), fmt.Sprintf("mounting %q, which may be outside the task's directories", source))
		}
	}
}
