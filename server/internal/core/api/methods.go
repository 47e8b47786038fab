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

// method describes an RPC for the interceptors. It comes from the schema.
type method struct {
	name  string // "/berth.v1.JobService/ListJobs"
	short string // "JobService/ListJobs"
	in    protoreflect.MessageType
	out   protoreflect.MessageType
	desc  protoreflect.MethodDescriptor
	route gateway.Route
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
		route: gateway.RouteOf(desc),
	}
}

// repeatable reports whether a call with an unknown outcome may be retried. A check-and-set call
// may not, because the retry would conflict with the first attempt.
func (a *API) repeatable(m *method, req any) bool {
	if r, ok := req.(interface{ GetCheck() bool }); ok && r.GetCheck() {
		return false
	}
	switch q := req.(type) {
	case *berthv1.DispatchJobRequest:
		return q.GetToken() != ""
	case *berthv1.ListAllocSnapshotsRequest: // the leader asks an agent, and a retry would only delay the error of a disconnected one
		return false
	}
	return m.route.Verb == http.MethodGet || a.permissions[m.short].IsIdempotent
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
