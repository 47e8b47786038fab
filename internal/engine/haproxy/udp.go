package haproxy

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// HAProxy cannot forward UDP, so a replica with UDP listeners has a second task, the relay. Agents run it
// with agent/internal/traffic/udp.

const (
	// RelayTaskName is the name of the relay's task.
	RelayTaskName = "udp"
	// RelayHealthPort is the name of the TCP port on which the relay answers RelayCheck.
	RelayHealthPort = "berth-udp-health"
	// RelayPath is where the agent mounts its own program in the task.
	RelayPath = "/berth/udp-relay"
)

// RelayTask returns the relay's task, without the job defaults, or nil if a spec has no UDP listener.
func RelayTask(spec *berthv1.LoadBalancer) *berthv1.Task {
	const stepMiB, flowsPerStep = 64, 4096
	var flows uint64
	for _, l := range traffickind.UDPPart(spec).GetListeners() {
		flows += uint64(l.GetMaxConnections())
	}
	if flows == 0 {
		return nil
	}
	config, _ := structpb.NewStruct(map[string]any{ // the values are valid
		"command": RelayPath, "work_dir": "/secrets", "cap_drop": []any{"all"}, "cap_add": []any{"net_bind_service"},
	})
	return &berthv1.Task{
		Name: RelayTaskName, Driver: "exec", Config: config,
		Resources: &berthv1.Resources{CpuMilli: spec.GetCpuMilli(), MemoryMib: stepMiB * (2 + flows/flowsPerStep)},
	}
}

// RelayCheck returns the readiness check of the relay, which passes once it has opened its listeners.
func RelayCheck() *berthv1.Check {
	return &berthv1.Check{Name: "udp", Type: "tcp", Port: RelayHealthPort, Interval: durationpb.New(2 * time.Second)}
}

// RelayHealthTarget returns a number for RelayHealthPort inside a replica's own network namespace.
func RelayHealthTarget(spec *berthv1.LoadBalancer) uint32 {
	port, used := HealthTarget(spec)+1, Ports(spec)
	for slices.Contains(used, port) {
		port++
	}
	return port
}

// RelayServers returns the servers of a UDP route, which are chosen and weighted like those of any other.
func (in *Input) RelayServers(route *berthv1.Route) ([]Server, error) {
	return in.servers(route, "udp")
}
