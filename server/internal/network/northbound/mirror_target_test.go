package northbound

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMirrorTargetStatus(t *testing.T) {
	f := newFixture(t)
	f.node("n1", "up", nil)
	for _, namespace := range []string{"a", "b"} {
		f.set(namespace, "shop", overlay("", "10.1.0.0/24"))
		f.run(namespace, "web", "n1", on("shop"), "10.1.0.3/24")
	}
	f.run("b", "ids", "n1", on("shop"), "10.1.0.4/24")
	f.set("a", "m", &berthv1.TrafficMirror{Network: "shop", Target: "ids.g[0]"})
	f.wantStatus(kindMirror, "a", "m", "ids.g[0] is not running")

	f.set("a", "tools", overlay("", "10.2.0.0/24"))
	f.run("a", "ids", "n1", on("tools"), "10.2.0.4/24")
	f.wantStatus(kindMirror, "a", "m", "starting on node n1")
	f.wantDetail(kindMirror, "a", "m", "sources:[port1]]] sources:1 target:10.2.0.4")
	for _, c := range []struct{ problem, want string }{{"no module", "no module"}, {"", "ready"}} {
		report := &berthv1.SiteReport{Resource: f.get(kindMirror, "a", "m").GetCreateRevision(), Generation: 1, Problem: c.problem}
		f.update(func(tx *state.Tx) {
			node := proto.CloneOf(tx.Node("n1"))
			node.Sites = []*berthv1.SiteReport{report}
			tx.PutNode(node)
		})
		f.wantStatus(kindMirror, "a", "m", c.want)
	}

	warning := func() string {
		return "<" + networkkind.TrafficMirror.Health(f.get(kindMirror, "a", "m")).Summary + ">"
	}
	f.eventually(warning, "<>")
	f.set("a", "m", &berthv1.TrafficMirror{Network: "shop", Sources: []string{"typo"}, Target: "ids.g[0]"})
	f.eventually(warning, "nothing is copied")
}
