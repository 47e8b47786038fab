package northbound

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestTargetOnAnotherNetwork(t *testing.T) {
	f := newFixture(t)
	f.node("n1", "up", nil)
	f.set("", "public", publicNetwork(0))
	f.set("a", "front", overlay("public", "10.1.0.0/24"))
	f.set("a", "back", overlay("public", "10.2.0.0/24"))
	target := f.run("a", "db", "n1", on("back"), "10.2.0.3/24").instance()
	f.set("a", "ip", &berthv1.FloatingIP{ExternalNetwork: "public", Network: "front", Forwards: []*berthv1.PortForward{
		{Port: "53/tcp", Target: target}, {Port: "53/udp", Target: target},
	}})
	f.wantStatus(kindFloating, "a", "ip", `it is not attached to network "front"`)
	if status := fmt.Sprint(f.get(kindFloating, "a", "ip").GetStatus()); strings.Count(status, "cannot reach target") != 1 {
		t.Errorf("the reason must appear once: %s", status)
	}
}
