package api

import (
	"fmt"
	"net/http"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// method describes an RPC for the interceptors. Everything except local comes from the schema.
type method struct {
	name  string // "/berth.v1.JobService/ListJobs"
	short string // "JobService/ListJobs"
	in    protoreflect.MessageType
	out   protoreflect.MessageType
	desc  protoreflect.MethodDescriptor
	local bool // executed by the receiving server; otherwise by the leader, unless the request is stale
	route gateway.Route
}

// localMethods lists the methods that the receiving server executes itself, because they concern
// that server, need no state, or are relayed to an agent.
var localMethods = map[string]bool{
	"JobService/ParseJob":             true,
	"JobService/ValidateJob":          true,
	"AllocService/RestartAlloc":       true,
	"AllocService/SignalAlloc":        true,
	"AllocService/Logs":               true,
	"AllocService/Exec":               true,
	"AllocService/Attach":             true,
	"AllocService/Tunnel":             true,
	"AllocService/SetGuestLogin":      true,
	"AllocService/ControlAlloc":       true,
	"AllocService/ScreenshotAlloc":    true,
	"AllocService/ListFiles":          true,
	"AllocService/StatFile":           true,
	"AllocService/GetDiskUsage":       true,
	"AllocService/ReadFile":           true,
	"NetworkService/CapturePackets":   true,
	"UsageService/GetAllocStats":      true,
	"BackupService/ExportAlloc":       true,
	"BackupService/ListBackups":       true,
	"BackupService/VerifyBackup":      true,
	"DeviceService/GetDeviceStats":    true,
	"DeviceService/PartitionDevice":   true,
	"MachineService/AttachMachine":    true,
	"KeyringService/ExportServerKeys": true,
	"PackService/RunPackAction":       true,
	"OperatorService/GetDiagnostics":  true,
	"StatusService/GetMembers":        true,
	"StatusService/JoinServers":       true,
	"StatusService/LeaveServer":       true,
	"StatusService/GetHealth":         true,
	"StatusService/GetVersion":        true,
	"StatusService/StreamEvents":      true,
	"SchedulerService/StreamChanges":  true,
}

// methods holds the public RPCs by full name.
var methods = sync.OnceValue(publicMethods)

func publicMethods() map[string]*method {
	all := map[string]*method{}
	for _, file := range append(berthv1.PublicFiles(), berthv1.File_berth_v1_conductor_proto) { // conductors also need forwarding
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				m := newMethod(service, service.Methods().Get(j))
				all[m.name] = m
			}
		}
	}
	return all
}

func newMethod(service protoreflect.ServiceDescriptor, desc protoreflect.MethodDescriptor) *method {
	short := fmt.Sprintf("%s/%s", service.Name(), desc.Name())
	return &method{
		name:  fmt.Sprintf("/%s/%s", service.FullName(), desc.Name()),
		short: short,
		in:    rpc.MessageType(desc.Input()),
		out:   rpc.MessageType(desc.Output()),
		desc:  desc,
		local: localMethods[short],
		route: gateway.RouteOf(desc),
	}
}

// idempotent lists the writes that are safe to repeat.
var idempotent = map[string]bool{
	"JobService/RegisterJob":             true, // a repeat finds the spec unchanged
	"JobService/PlanJob":                 true,
	"JobService/StopJob":                 true,
	"JobService/ScaleJob":                true,
	"JobService/EvaluateJob":             true,
	"NodeService/SetNodeEligibility":     true,
	"NodeService/SetNodeTaints":          true,
	"NodeService/DrainNode":              true, // a repeat only restarts the deadline
	"MachineService/SetFencingPolicy":    true,
	"NamespaceService/SetNamespace":      true,
	"ResourceService/PlanResources":      true,
	"ResourceService/SetResource":        true,
	"RegistryService/GetBlob":            true,
	"RegistryService/GetManifest":        true,
	"RegistryService/PutManifest":        true,
	"VariableService/SetVariable":        true,
	"OperatorService/SetSchedulerConfig": true,
}

// repeatable reports whether a call with an unknown outcome may be retried. A check-and-set call
// may not, because the retry would conflict with the first attempt.
func (m *method) repeatable(req any) bool {
	if r, ok := req.(interface{ GetCheck() bool }); ok && r.GetCheck() {
		return false
	}
	switch q := req.(type) {
	case *berthv1.DispatchJobRequest:
		return q.GetToken() != ""
	case *berthv1.ListAllocSnapshotsRequest: // the leader asks an agent, and a retry would only delay the error of a disconnected one
		return false
	}
	return m.route.Verb == http.MethodGet || idempotent[m.short]
}

// isStale reports whether any server may answer a request.
func isStale(req any) bool {
	r, ok := req.(interface{ GetStale() bool })
	return ok && r.GetStale()
}

// isConsistent reports whether the leader must confirm its leadership before answering.
func isConsistent(req any) bool {
	r, ok := req.(interface{ GetConsistent() bool })
	return ok && r.GetConsistent()
}
