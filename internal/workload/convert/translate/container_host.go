package translate

import (
	"regexp"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Devices converts host devices, given as HOST_PATH[:PATH][:PERMISSIONS].
func (c *Converter) Devices(config *Block, nodes []*Node, text func(n *Node) string) {
	var devices []string
	for _, n := range nodes {
		device := text(n)
		path, _, _, err := berthv1.ParseContainerDevice(device)
		if err != nil {
			c.Omit(Step, config, n, "%s is not a path; request a GPU with a device block in resources, or list the device's path in devices", device)
			continue
		}
		devices = append(devices, device)
		c.Once(Step, config, n, "list %s in container.allow_devices of the agent that has it; if other nodes lack it, add a constraint on node.name", path)
	}
	config.SetList("devices", devices)
}

// DeviceText joins the parts of a device, of which the last two may be empty.
func DeviceText(hostPath, path, permissions string) string {
	if path != "" && path != hostPath {
		hostPath += ":" + path
	}
	if permissions != "" && permissions != "rwm" {
		hostPath += ":" + permissions
	}
	return hostPath
}

// Namespaces converts the PID and IPC modes. Call it after shm_size is set.
func (c *Converter) Namespaces(config *Block, n *Node, pidKey, ipcKey string) {
	for _, keys := range [][2]string{{"pid_mode", pidKey}, {"ipc_mode", ipcKey}} {
		switch mode := n.Get(keys[1]); mode.Text() {
		case "", "private", "shareable":
		case "host":
			config.SetText(keys[0], "host")
			c.Once(Step, config, mode, "the agent needs container.allow_privileged")
			if keys[0] == "ipc_mode" {
				config.Unset("shm_size") // Docker ignores it too
			}
		default:
			if keys[0] == "pid_mode" {
				c.Drop(config, mode, `put both tasks in one group, and set pid_mode = "group" in both`)
			} else {
				c.Drop(config, mode, `tasks can share only the node's namespace; for that, set %s = "host" in both`, keys[0])
			}
		}
	}
	SkipDefault(n, "userns_mode", "host") // containers have no user namespace by default
}

// ContainerRunner matches the images that use Docker's socket to start containers of their own,
// rather than to inspect their neighbours.
var ContainerRunner = regexp.MustCompile(`jenkins|gitlab-runner|act[_-]runner|forgejo/runner|drone-runner|woodpecker-agent|actions-runner|github-runner|localstack|buildkite|teamcity-agent`)

// socketMount reports a mount of a container runtime's socket.
func (c *Converter) socketMount(config, mount *Block, n *Node, source string) {
	if ContainerRunner.MatchString(config.Expr("image")) {
		c.Remark(Step, mount, n, "keep the container runtime running on the node for the containers that this task starts, and list %s in the agent's container.host_paths", source)
		return
	}
	if strings.Contains(source, "containerd") {
		c.Note(mount, n, "%s shows Berth's containers only if the agent uses this containerd, and then in the namespace berth, with other names and labels; the mount also needs the agent's container.host_paths", source)
		return
	}
	c.Note(mount, n, "Berth's containers are not visible through %s; the mount also needs the agent's container.host_paths", source)
}

// logForwarders holds the command that passes output on to the destination of a logging driver.
var logForwarders = map[string]string{"journald": "systemd-cat -t JOB", "syslog": "logger -t JOB"}

// logDriver reports a logging driver that sends output elsewhere.
func (c *Converter) logDriver(task *Block, n *Node, driver string) {
	command := logForwarders[driver]
	switch {
	case driver == "none":
		c.Omit(Info, task, n, "output is kept for berth logs")
	case command == "":
		c.Drop(task, n, "output is kept for berth logs, and is not sent to %s; a log shipper can read the files in each allocation's logs directory, without Docker's tags and fields", driver)
	default:
		for _, option := range n.Entries("options") {
			if address := option.Text(); option.Name == "syslog-address" && strings.Contains(address, "://") {
				command += ", with -n and -P for " + address
			}
		}
		c.Omit(Step, task, n, "output is kept for berth logs; to copy it to %s, run on the node: berth logs -f JOB 2>&1 | %s", driver, command)
	}
}
