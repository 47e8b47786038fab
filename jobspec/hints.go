package jobspec

// misplacedKeys has remedies for Docker settings that belong elsewhere in a job, by message and key.
var misplacedKeys = map[string]map[string]string{
	"ContainerConfig": {
		"ports":        `declare ports in the group's network block: port "http" { to = 80 }`,
		"volumes":      "use a volume block in the group with volume_mount in the task, or a mount block for a host path",
		"env":          "set env on the task",
		"environment":  "set env on the task",
		"user":         "set user on the task",
		"stop_signal":  "set kill_signal on the task",
		"network_mode": "set mode in the group's network block",
		"hostname":     "set hostname in the group's network block",
		"extra_hosts":  "set extra_hosts in the group's network block",
		"dns":          "add a dns block to the group's network block",
		"healthcheck":  "add a check block to a service",
	},
}
