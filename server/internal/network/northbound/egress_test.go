package northbound

import (
	"strings"
	"testing"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func (f *fixture) setEgress(status *berthv1.EgressPolicyStatus) {
	f.set("", "default", &berthv1.EgressPolicy{})
	f.update(func(tx *state.Tx) {
		r := proto.CloneOf(tx.Resource(securitykind.EgressPolicyRef()))
		r.Status = &berthv1.ResourceStatus{Details: resource.Encode(status)}
		tx.PutResource(r)
	})
}

// enforceEgress updates a workload in place.
func (f *fixture) enforceEgress(w *workload) {
	f.update(func(tx *state.Tx) {
		job := proto.CloneOf(tx.Job(w.namespace, w.name))
		job.Version, job.Groups[0].EnforceEgress = job.GetVersion()+1, true
		tx.PutJob(job)
		w.alloc = proto.CloneOf(w.alloc)
		w.alloc.JobVersion = job.GetVersion()
		tx.PutAlloc(w.alloc)
	})
}

func TestEgressPolicy(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(100))
	f.set("a", "back", overlay("", "10.2.0.0/24"))
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"shop", "back"}, Gateway: "public"})
	open := allowing(nil)
	open.Egress = []*berthv1.SecurityRule{{}}
	f.set("a", "open", open)
	f.set("a", "web", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Target: "web.g[0]"})
	web, operator := f.run("a", "web", "n1", on("shop", "open"), "10.1.0.3/24"), f.run("a", "operator", "n2", on("back", "open"), "10.2.0.3/24")
	f.enforceEgress(web)
	f.outside(100, "outside", "203.0.113.1/24")
	node, mirror := f.outside(100, "node", "203.0.113.200/24"), "203.0.113.201"
	f.outside(100, "mirror", mirror+"/24")
	status := &berthv1.EgressPolicyStatus{Denied: []string{"10.0.0.0/8", "203.0.113.192/26"}, Endpoints: []string{mirror + ":81"}}
	f.setEgress(status)
	f.expect(
		probe{from: operator.netns, to: "203.0.113.200", port: "80/tcp", want: "node", comment: "control"},
		probe{from: web.netns, to: "203.0.113.200", port: "80/tcp"},
		probe{from: web.netns, to: "203.0.113.200", port: "82/udp"},
		probe{from: web.netns, to: mirror, port: "80/tcp"},
		probe{from: web.netns, to: mirror, port: "81/tcp", want: "mirror"},
		probe{from: web.netns, to: "203.0.113.1", port: "80/tcp", want: "outside"},
		probe{from: web.netns, to: "10.2.0.3", port: "80/tcp", want: "operator", comment: "an own subnet within a denied one"},
		probe{from: node, to: "203.0.113.50", port: "80/tcp", want: "web", comment: "replies pass"},
	)
	if allowed, text := f.trace("a", web.instance(), "203.0.113.200", "80/tcp"); allowed || !strings.Contains(text, "egress policy") {
		t.Errorf("trace:\n%s", text)
	}

	t.Log("a published port and a changed policy apply live")
	f.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n9", Name: "n9", Status: berthv1.Node_ready, Address: "203.0.113.200"})
		tx.PutAlloc(&berthv1.Alloc{
			Id: uuid.NewString(), Namespace: "b", Job: "other", Group: "g", NodeId: "n9", Status: berthv1.Alloc_running,
			Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: "http", Port: 81}}},
		})
	})
	status.Allowed = []string{mirror + "/32"}
	f.setEgress(status)
	f.expect(
		probe{from: web.netns, to: "203.0.113.200", port: "81/tcp", want: "node"},
		probe{from: web.netns, to: "203.0.113.200", port: "80/tcp"},
		probe{from: web.netns, to: mirror, port: "80/tcp", want: "mirror"},
	)
}
