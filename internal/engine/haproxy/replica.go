// Package haproxy translates a load balancer or a sidecar of the mesh to HAProxy 2.6 or later. It defines
// a replica's task, renders its configuration without I/O, and speaks the runtime API.
//
// Users' text never becomes configuration syntax. Values are hex-encoded, and header and cookie
// names are limited to letters, digits, '-', '_' and '.'.
//
// Servers import the task's definition. Agents run the replicas with agent/internal/traffic/balancer.
package haproxy

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// Attribute is the node attribute that is "true" if the node can run replicas.
	Attribute = "haproxy"
	// TaskName is the name of a replica's task.
	TaskName = "haproxy"
	// HealthPort is the name of the port on which a replica answers ReplicaCheck.
	HealthPort = "berth-health"
	// ProgramPath is where the agent mounts the node's HAProxy in the task.
	ProgramPath = "/berth/haproxy"
	// WorkDir is the directory of the configuration and sockets, below the task's secrets directory.
	WorkDir = "haproxy"
	// EventLoaded is the type of the task event that follows a change of the configuration.
	EventLoaded = "config loaded"
	// EventRejected is the type of the task event for a configuration that HAProxy refuses.
	EventRejected = "config rejected"

	acmePort = 80
	// stopTimeout is how long a stopping replica may finish its requests.
	stopTimeout = 15 * time.Second
)

// Files in WorkDir.
const (
	ConfigFile   = "haproxy.cfg"
	MasterSocket = "master.sock"
	AdminSocket  = "admin.sock"
	// WakeSocket receives a datagram when a request is held or goes to a standby instance.
	WakeSocket = "wake.sock"
)

// Args returns HAProxy's arguments. Its working directory must contain the configuration.
func Args() []string {
	return []string{"-W", "-db", "-S", "unix@" + MasterSocket + ",mode,600", "-f", ConfigFile}
}

// ReplicaTask returns a replica's task, without the job defaults. It depends only on the spec's CPU
// and memory. The master process is root in the sandbox; the workers have no privileges.
func ReplicaTask(spec *berthv1.LoadBalancer) *berthv1.Task {
	list := func(items ...string) *structpb.Value {
		l := &structpb.ListValue{}
		for _, item := range items {
			l.Values = append(l.Values, structpb.NewStringValue(item))
		}
		return structpb.NewListValue(l)
	}
	return &berthv1.Task{
		Name: TaskName, Driver: "exec", User: "0:0", KillSignal: "SIGUSR1", KillTimeout: durationpb.New(stopTimeout),
		Resources:   &berthv1.Resources{CpuMilli: spec.GetCpuMilli(), MemoryMib: spec.GetMemoryMib()},
		Constraints: []*berthv1.Constraint{{Attribute: Attribute, Operator: "=", Value: "true"}},
		Config: &structpb.Struct{Fields: map[string]*structpb.Value{
			"command":  structpb.NewStringValue(ProgramPath),
			"args":     list(Args()...),
			"work_dir": structpb.NewStringValue("/secrets/" + WorkDir),
			"cap_drop": list("all"),
			"cap_add":  list("net_bind_service", "setuid", "setgid", "kill"),
		}},
	}
}

// ReplicaCheck returns the readiness check of a replica. The group needs a TCP port named HealthPort.
func ReplicaCheck() *berthv1.Check {
	return &berthv1.Check{Name: "loaded", Type: "http", Port: HealthPort, Path: "/", Interval: durationpb.New(2 * time.Second)}
}

// Ports returns the sorted TCP ports on which clients reach a load balancer.
func Ports(spec *berthv1.LoadBalancer) []uint32 {
	var ports []uint32
	for _, l := range spec.GetListeners() {
		ports = append(ports, l.GetPort())
		if l.GetTls().GetAcme() {
			ports = append(ports, acmePort)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// HealthTarget returns a number for HealthPort inside a replica's own network namespace.
func HealthTarget(spec *berthv1.LoadBalancer) uint32 {
	port, used := uint32(7465), Ports(spec)
	for slices.Contains(used, port) {
		port++
	}
	return port
}

// Rejection returns why a replica's task runs an outdated configuration, or "".
func Rejection(state *berthv1.TaskState) string {
	for _, e := range slices.Backward(state.GetEvents()) {
		switch e.GetType() {
		case EventRejected:
			return e.GetMessage()
		case EventLoaded:
			return ""
		}
	}
	return ""
}
