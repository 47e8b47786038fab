// Package systemd embeds the agent's unit files, for machines that join the cluster without the
// berth package.
package systemd

import "embed"

// AgentUnits holds the unit files to install on a host that runs an agent.
//
//go:embed berth-agent.service berth-workloads.service
var AgentUnits embed.FS
