package northbound

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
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

// The state can be ahead of its notifications, and a reload replaces those that are pending.
func TestAddressIsReleasedBeforeItsDeletionIsNotified(t *testing.T) {
	f := newFixture(t)
	f.set("", "public", publicNetwork(0))
	fixed := &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.92"}
	f.set("a", "old", fixed)
	f.eventually(func() string { return f.floatingAddress("a", "old") }, fixed.GetAddress())
	f.resign()

	p := newProjector(Config{Leader: controllers.Leader{Store: f.store}})
	pass := func(n pending) {
		p.apply(n)
		p.assignAddresses()
		clear(p.dirty)
	}
	pass(pending{everything: true})
	old, next := owner{kindFloating, "a", "old"}, owner{kindFloating, "a", "next"}
	f.set("a", "next", fixed)
	stored := f.get(kindFloating, "a", "old")
	f.update(func(tx *state.Tx) { tx.DeleteResource(stored) })
	pass(pending{resources: map[owner]bool{next: true}})
	pass(pending{resources: map[owner]bool{old: true}, everything: true})
	if c := p.world.space("a").claims[next]; len(c.assigned) != 1 {
		t.Errorf("the new floating IP has no address: %s", c.problem)
	}
}
