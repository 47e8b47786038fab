package server

import (
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// httpEndpoints includes dead servers, so that alerts on the metric "up" fire.
func (s *Server) httpEndpoints() *berthv1.HttpEndpoints {
	e := &berthv1.HttpEndpoints{Tls: s.cfg.ServerTLS != nil}
	if s.cfg.Keys != nil {
		e.Ca = string(s.cfg.Keys.CA().PEM())
	}
	for _, m := range s.cluster.Members() {
		if m.GetState() != "left" && m.GetHttpAddress() != "" {
			e.Servers = append(e.Servers, &berthv1.HttpEndpoints_Server{Name: m.GetName(), Address: m.GetHttpAddress(), Alive: m.GetState() != "dead"})
		}
	}
	slices.SortFunc(e.Servers, func(a, b *berthv1.HttpEndpoints_Server) int { return strings.Compare(a.GetName(), b.GetName()) })
	return e
}

// endpointsFunc adapts a function to dispatch.Config, which must stay comparable.
type endpointsFunc func() *berthv1.HttpEndpoints

func (f endpointsFunc) HTTPEndpoints() *berthv1.HttpEndpoints { return f() }
