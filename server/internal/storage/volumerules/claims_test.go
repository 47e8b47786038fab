package volumerules

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const single, shared, readOnly = berthv1.AccessSingleWriter, berthv1.AccessShared, berthv1.AccessReadOnly

func TestExcludes(t *testing.T) {
	for _, c := range []struct {
		a, b              string
		sameNode, anyNode bool
	}{
		{single, single, true, true},
		{single, shared, true, true},
		{single, readOnly, false, true},
		{shared, shared, false, true},
		{shared, readOnly, false, true},
		{readOnly, readOnly, false, false},
	} {
		for node, want := range map[string]bool{"n1": c.sameNode, "n2": c.anyNode} {
			a, b := Claim{alloc("a", "n1", c.a), c.a}, Claim{alloc("b", node, c.b), c.b}
			if a.Excludes(b) != want || b.Excludes(a) != want {
				t.Errorf("%s on n1 and %s on %s: want exclusion %t", c.a, c.b, node, want)
			}
		}
	}
	source := alloc("vm", "n1", single)
	target := alloc("vm", "n2", single, func(a *berthv1.Alloc) { a.Incoming, a.PreviousAlloc = true, source.GetId() })
	if (Claim{source, single}).Excludes(Claim{target, single}) {
		t.Error("a VM excludes the target of its migration")
	}
}

func TestCheckWriters(t *testing.T) {
	old, reader := alloc("old", "n1", single), alloc("reader", "n1", readOnly)
	readsOnly := func(w *berthv1.VolumeWriter) { w.ReadOnly = true }
	for _, c := range []struct {
		name    string
		stored  *berthv1.Volume
		n1      *berthv1.Node
		next    *berthv1.Alloc
		refused bool
	}{
		{"first writer", volume("data", 1), node("n1"), alloc("new", "n2", single), false},
		{"second writer", volume("data", 1, openBy(old)), node("n1"), alloc("new", "n2", single), true},
		{"after a silent writer", volume("data", 1, openBy(old)), node("n1", down), alloc("new", "n2", single), true},
		{"after a fenced writer", volume("data", 1, openBy(old, fenced)), node("n1", down), alloc("new", "n2", single), false},
		{"on the fenced node", volume("data", 1, openBy(old, fenced)), node("n1"), alloc("new", "n1", single), true},
		{"with a reader elsewhere", volume("data", 1, openBy(reader, readsOnly)), node("n1"), alloc("new", "n2", single), true},
		{"after a silent reader", volume("data", 1, openBy(reader, readsOnly)), node("n1", down), alloc("new", "n2", single), false},
		{"after its exit", volume("data", 1), node("n1"), alloc("new", "n2", single, func(a *berthv1.Alloc) { a.Status = berthv1.Alloc_complete }), true},
	} {
		next := volume("data", 1, func(v *berthv1.Volume) { v.State.Writers = c.stored.GetState().GetWriters() }, openBy(c.next))
		if err := CheckWriters(world(c.n1, old, reader, c.next, c.stored), c.stored, next); (err != nil) != c.refused {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}

func TestBind(t *testing.T) {
	holder, sharer := alloc("db", "n1", single), alloc("other", "n1", shared)
	fences := func(n *berthv1.Node) { n.StoragePools[0].Fences = true }
	draining := func(n *berthv1.Node) { n.Drain = &berthv1.Drain{} }
	follows := func(v *berthv1.Volume) { v.Spec.Follow = true }
	named := &berthv1.VolumeRequest{Name: "data"}
	each := func(pool string, mib uint64) *berthv1.VolumeRequest {
		return &berthv1.VolumeRequest{Name: "data", PerInstance: &berthv1.VolumeSpec{Pool: pool, SizeMib: mib}}
	}
	for _, c := range []struct {
		name       string
		items      []any
		request    *berthv1.VolumeRequest
		elapsed    time.Duration
		node, want string
		needs      uint64
	}{
		{name: "shared pool", items: []any{volume("data", 1)}, request: named},
		{name: "local pool", items: []any{volume("data", 1, on("n2"))}, request: named, node: "n2"},
		{name: "in use", items: []any{holder, volume("data", 1, openBy(holder))}, request: named, want: "in use by db.g[0] on n1"},
		{name: "shared with a claim", items: []any{sharer, volume("data", 1, openBy(sharer))}, request: &berthv1.VolumeRequest{Name: "data", Access: shared}, node: "n1"},
		{name: "no fence", items: []any{node("n1", down), holder, volume("data", 1, openBy(holder))}, request: named, elapsed: time.Hour, want: "may still be written"},
		{name: "within the margin", items: []any{node("n1", down, fences), holder, volume("data", 1, openBy(holder))}, request: named, want: "may still be written"},
		{name: "after the margin", items: []any{node("n1", down, fences), holder, volume("data", 1, openBy(holder))}, request: named, elapsed: SilenceMargin},
		{name: "follows a drain", items: []any{node("n1", draining), volume("data", 7, on("n1"), follows)}, request: named, needs: 7},
		{name: "also with snapshots", items: []any{node("n1", draining), volume("data", 7, on("n1"), follows, snapshot("s", 1))}, request: named, needs: 8},
		{name: "but not below level 4", items: []any{level(3), node("n1", draining), volume("data", 7, on("n1"), follows, snapshot("s", 1))}, request: named, node: "n1", want: "lose its snapshots"},
		{name: "new local volume", request: each("", 600), needs: 600},
		{name: "new volume in a full pool", items: []any{volume("w", 300, snapshot("s", 100))}, request: each("fast", 101), want: "has 100 MiB left"},
		{name: "growth beyond the pool", items: []any{volume("data-0", 300)}, request: each("fast", 501), want: "has 200 MiB left"},
		{name: "volume of an instance", items: []any{instanceVolume("data", holder, 1)}, request: named, want: "holds the disks of db.g[0]"},
		{name: "missing pool", request: each("slow", 1), want: "does not exist"},
	} {
		b := Bind(world(c.items...), &Claimant{
			Alloc: &berthv1.Alloc{Namespace: "default", Job: "db", Group: "g"}, Now: epoch.Add(c.elapsed), Silence: func(*berthv1.Node) time.Time { return epoch },
		}, c.request)
		var err error
		if b.Err != nil {
			err = b.Err
		}
		if wantError(t, c.name, err, c.want); b.NodeID != c.node || b.NeedsMiB != c.needs {
			t.Errorf("%s: bound to node %q with %d MiB, want %q and %d", c.name, b.NodeID, b.NeedsMiB, c.node, c.needs)
		}
	}
}

func TestFault(t *testing.T) {
	a, broken := alloc("db", "n1", single), func(w *berthv1.VolumeWriter) { w.Fault = "read-only" }
	if got := Fault(volume("data", 1, openBy(a, broken))); got != "read-only" {
		t.Errorf("the fault of a writer is %q", got)
	}
	if got := Fault(volume("data", 1, openBy(a, broken, fenced))); got != "" {
		t.Errorf("a fenced writer's fault counts: %q", got)
	}
}
