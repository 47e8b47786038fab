package jobspec

import (
	_ "crypto/sha256" // package reference accepts only digests whose algorithm is linked
	"slices"
	"strings"

	"github.com/distribution/reference"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// container checks a task of the container driver. Values that the agent interpolates are
// checked on the node.
func (c *checker) container(job *berthv1.Job, t *berthv1.Task, path string) {
	config, ok := configOf(t).(*berthv1.ContainerConfig)
	if !ok {
		return
	}
	report := func(field, value, reason string) {
		if value != "" && !strings.Contains(value, "${") {
			c.add(path+".config."+field, "", "%s", reason)
		}
	}
	if strings.Contains(config.GetAuthVariable(), "${") { // servers authorize the node by this name
		c.add(path+".config.auth_variable", "use the variable's literal path", "auth_variable cannot be interpolated on the node")
	}
	c.capabilities(config.GetCapAdd(), path+".config.cap_add")
	c.capabilities(config.GetCapDrop(), path+".config.cap_drop")
	if runtime := config.GetRuntime(); config.SharesPIDs() && (runtime == "runsc" || runtime == "kata") {
		c.add(path+".config.pid_mode", "remove pid_mode", "runtime %q runs each container on its own kernel, so it cannot share a PID namespace", runtime)
	}
	image := config.GetImage()
	if transport, file, _ := strings.Cut(image, ":"); transport == "oci-archive" || transport == "docker-archive" {
		if !strings.HasPrefix(file, "/") {
			report("image", image, "an image archive needs an absolute path on the node")
		}
	} else if _, err := reference.ParseDockerRef(image); err != nil {
		report("image", image, err.Error()+"; use [REGISTRY/]NAME[:TAG][@DIGEST]")
	}
	config.Check(slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		return slices.Contains(g.GetTasks(), t) && g.NetworkMode() == "host"
	}), report)
}

// userNamespace checks that a group's containers can run in a user namespace, if it asks for one.
func (c *checker) userNamespace(g *berthv1.Group, path string) {
	switch at := path + ".user_namespace"; {
	case !g.GetUserNamespace():
		return
	case !g.HasContainers():
		c.add(at, "remove user_namespace", "user_namespace applies to containers, and the group has none")
	case slices.ContainsFunc(g.GetTasks(), (*berthv1.Task).HasNetworkStack):
		c.add(at, "move the VM to another group", "a group with a VM cannot have a user namespace")
	}
	keys := elementKeysOf(g, "tasks")
	for i, t := range g.GetTasks() {
		config, _ := configOf(t).(*berthv1.ContainerConfig)
		if field := config.UserNamespaceConflict(); field != "" {
			c.add(path+".tasks["+keys[i]+"].config."+field, "remove it, or the group's user_namespace", "%s needs the node's user IDs, but the group has a user namespace", field)
		}
	}
}
