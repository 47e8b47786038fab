package api

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestJobSummaryNamesServicesWithoutInstances(t *testing.T) {
	cl := newCluster(t, 1)
	cl.fill(func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{Namespace: "default", Name: "shop", Version: 1, Stopped: true, Groups: []*berthv1.Group{
			{Name: "a", Services: []*berthv1.Service{{Name: "web"}, {Name: "admin"}}},
			{Name: "b", Services: []*berthv1.Service{{Name: "web"}}},
		}})
	})
	reply := cl.members[0].call(t, "GET", "/v1/jobs", "")
	reply.body = strings.Join(strings.Fields(reply.body), "")
	reply.contains(t, 200, `"services":["admin","web"]`)
}
