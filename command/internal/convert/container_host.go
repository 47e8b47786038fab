package convert

import (
	"regexp"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file converts the Docker settings that give a container access to its host.

// devices converts host devices, given as HOST_PATH[:PATH][:PERMISSIONS].
func (c *converter) devices(config *block, nodes []*node, text func(n *node) string) {
	var devices []string
	for _, n := range nodes {
		device := text(n)
		path, _, _, err := berthv1.ParseContainerDevice(device)
		if err != nil {
			c.omit(Step, config, n, "%s is not a path; request a GPU with a device block in resources, or list the device's path in devices", device)
			continue
		}
		devices = append(devices, device)
		c.once(Step, config, n, "list %s in container.allow_devices of the agent that has it; if other nodes lack it, add a constraint on node.name", path)
	}
	config.setList("devices", devices)
}

// deviceText joins the parts of a device, of which the last two may be empty.
func deviceText(hostPath, path, permissions string) string {
	if path != "" && path != hostPath {
		hostPath += ":" + path
	}
	if permissions != "" && permissions != "rwm" {
		hostPath += ":" + permissions
	}
	return hostPath
}

// namespaces converts the PID and IPC modes. Call it after shm_size is set.
func (c *converter) namespaces(config *block, n *node, pidKey, ipcKey string) {
	for _, keys := range [][2]string{{"pid_mode", pidKey}, {"ipc_mode", ipcKey}} {
		switch mode := n.get(keys[1]); mode.text() {
		case "", "private", "shareable":
		case "host":
			config.setText(keys[0], "host")
			c.once(Step, config, mode, "the agent needs container.allow_privileged")
			if keys[0] == "ipc_mode" {
				config.unset("shm_size") // Docker ignores it too
			}
		default:
			c.drop(config, mode, `tasks can share only the node's namespace; for that, set %s = "host" in both`, keys[0])
		}
	}
	skipDefault(n, "userns_mode", "host") // containers have no user namespace
}

// containerRunner matches the images that use Docker's socket to start containers of their own,
// rather than to inspect their neighbours.
var containerRunner = regexp.MustCompile(`jenkins|gitlab-runner|act[_-]runner|forgejo/runner|drone-runner|woodpecker-agent|actions-runner|github-runner|localstack|buildkite|teamcity-agent`)

// socketMount reports a mount of a container runtime's socket.
func (c *converter) socketMount(config, mount *block, n *node, source string) {
	if containerRunner.MatchString(config.expr("image")) {
		c.remark(Step, mount, n, "keep the container runtime running on the node for the containers that this task starts, and list %s in the agent's container.host_paths", source)
		return
	}
	if strings.Contains(source, "containerd") {
		c.note(mount, n, "%s shows Berth's containers only if the agent uses this containerd, and then in the namespace berth, with other names and labels; the mount also needs the agent's container.host_paths", source)
		return
	}
	c.note(mount, n, "Berth's containers are not visible through %s; the mount also needs the agent's container.host_paths", source)
}

var (
	// dockerEndpoint matches the address of Docker's API, or of a proxy for its socket.
	dockerEndpoint = regexp.MustCompile(`\b(?:tcp|https?)://([\w.-]+):237[56]\b`)
	dindImage      = regexp.MustCompile(`(^|/)docker:([\w.]+-)?dind\b`)
)

// dockerClient reports a task that uses Docker's API over the network, unless the daemon is a
// service of the project.
func (c *compose) dockerClient(task *block, n *node, text string) {
	for _, m := range dockerEndpoint.FindAllStringSubmatch(text, maxEndpoints) {
		if !c.isDockerDaemon(m[1]) && !containerRunner.MatchString(task.section("config").expr("image")) {
			c.once(Differs, task, n, "Berth's containers are not visible through Docker's API at %s", m[0])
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

// logForwarders holds the command that passes output on to the destination of a logging driver.
var logForwarders = map[string]string{"journald": "systemd-cat -t JOB", "syslog": "logger -t JOB"}

// logDriver reports a logging driver that sends output elsewhere.
func (c *converter) logDriver(task *block, n *node, driver string) {
	command := logForwarders[driver]
	switch {
	case driver == "none":
		c.omit(Info, task, n, "output is kept for berth logs")
	case command == "":
		c.drop(task, n, "output is kept for berth logs, and is not sent to %s; a log shipper can read the files in each allocation's logs directory, without Docker's tags and fields", driver)
	default:
		for _, option := range n.entries("options") {
			if address := option.text(); option.name == "syslog-address" && strings.Contains(address, "://") {
				command += ", with -n and -P for " + address
			}
		}
		c.omit(Step, task, n, "output is kept for berth logs; to copy it to %s, run on the node: berth logs -f JOB 2>&1 | %s", driver, command)
	}
}
