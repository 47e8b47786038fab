package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"sync"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Route is the HTTP route of an RPC. Verb and Path are empty if the schema defines no route.
type Route struct {
	Verb string
	Path string // "/v1/jobs/{job}"
	Deep bool   // the only parameter of Path may contain slashes
	Body string // "", "*" or the field that is the body

	input protoreflect.FullName
}

// RouteOf returns the route that the schema defines for an RPC.
func RouteOf(desc protoreflect.MethodDescriptor) Route {
	m := Route{input: desc.Input().FullName()}
	rule, _ := proto.GetExtension(desc.Options(), annotations.E_Http).(*annotations.HttpRule)
	m.Body = rule.GetBody()
	switch p := rule.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		m.Verb, m.Path = http.MethodGet, p.Get
	case *annotations.HttpRule_Put:
		m.Verb, m.Path = http.MethodPut, p.Put
	case *annotations.HttpRule_Post:
		m.Verb, m.Path = http.MethodPost, p.Post
	case *annotations.HttpRule_Delete:
		m.Verb, m.Path = http.MethodDelete, p.Delete
	}
	m.Path, m.Deep = strings.Replace(m.Path, "=**", "", 1), strings.Contains(m.Path, "=**")
	return m
}

// rpcRoutes holds the routes of the public RPCs by name, such as "JobService/ListJobs".
var rpcRoutes = sync.OnceValue(publicRoutes)

func publicRoutes() map[string]Route {
	all := map[string]Route{}
	for _, file := range berthv1.PublicFiles() {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				desc := service.Methods().Get(j)
				all[fmt.Sprintf("%s/%s", service.Name(), desc.Name())] = RouteOf(desc)
			}
		}
	}
	return all
}

// pattern returns the route in grpc-gateway's syntax, in which {job} is {job=*}.
func (m Route) pattern() string {
	if m.Deep {
		return m.Verb + " " + strings.Replace(m.Path, "}", "=**}", 1)
	}
	return m.Verb + " " + strings.ReplaceAll(m.Path, "}", "=*}")
}
