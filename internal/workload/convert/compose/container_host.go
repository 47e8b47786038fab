package compose

import (
	"regexp"
	"slices"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

var (
	// dockerEndpoint matches the address of Docker's API, or of a proxy for its socket.
	dockerEndpoint = regexp.MustCompile(`\b(?:tcp|https?)://([\w.-]+):237[56]\b`)
	dindImage      = regexp.MustCompile(`(^|/)docker:([\w.]+-)?dind\b`)
)

// dockerClient reports a task that uses Docker's API over the network, unless the daemon is a
// service of the project.
func (c *compose) dockerClient(task *translate.Block, n *translate.Node, text string) {
	for _, m := range dockerEndpoint.FindAllStringSubmatch(text, maxEndpoints) {
		if !c.isDockerDaemon(m[1]) && !translate.ContainerRunner.MatchString(task.Section("config").Expr("image")) {
			c.Once(translate.Differs, task, n, "Berth's containers are not visible through Docker's API at %s", m[0])
		}
	}
}

// maxEndpoints bounds the notes about one value.
const maxEndpoints = 8

// isDockerDaemon reports whether host names a service that runs Docker in Docker.
func (c *compose) isDockerDaemon(host string) bool {
	for name, service := range c.project.Services {
		names := []string{name, service.ContainerName, service.Hostname}
		for _, network := range service.Networks {
			if network != nil {
				names = append(names, network.Aliases...)
			}
		}
		if slices.Contains(names, host) && dindImage.MatchString(service.Image) {
			return true
		}
	}
	return false
}
