// Package systemd embeds the agent's unit files, for machines that join the cluster without the
// berth package.
package systemd

import "embed"

// AgentUnits holds the units of an agent's host.
//
//go:embed berth-agent.service berth-workloads.service
var AgentUnits embed.FS
