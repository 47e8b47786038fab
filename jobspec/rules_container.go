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
