package balancer

import (
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestAdmitRefusesConditionsThatReplicasCannotLoad(t *testing.T) {
	long := "a" + strings.Repeat(" ", 1000) + "z"
	spec := &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{{Name: "http", Port: 80, Routes: []*berthv1.Route{
		{Path: "/a", Service: "web"}, {Path: strings.Repeat(`\pL`, 100), PathType: "regex", Headers: map[string]string{"A": long, "B": long, "C": long}, Service: "web"},
	}}}}
	err := Admit(state.New().View(), &berthv1.Resource{Kind: traffickind.LoadBalancer.Name, Namespace: "default", Name: "www", Spec: resource.Encode(spec)}, nil)
	if !problem.Is(err, problem.Invalid) || problem.From(err).Field != "listeners[http].routes[1]" {
		t.Errorf("got %v", err)
	}
}
