package apply

import (
	"slices"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestUsersFirst(t *testing.T) {
	object := func(kind string, refs ...string) *Object {
		r := &berthv1.Resource{}
		for _, ref := range refs {
			r.References = append(r.References, resource.Lookup(ref).About().Ref("shop", "x"))
		}
		return &Object{ID: resourceID(resource.Lookup(kind).About().Ref("shop", "x")), Stored: r}
	}
	var got []string
	for _, o := range UsersFirst([]*Object{object("external_network"), object("network", "external_network"), object("router", "router"), object("dns_zone", "network")}) {
		got = append(got, o.Kind)
	}
	if want := []string{"dns_zone", "network", "external_network", "router"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Volumes are planned before jobs, so the plan has not indexed the job yet.
func TestUsesAsDisk(t *testing.T) {
	job, err := jobspec.Parse([]byte(`{"name": "vm", "group": {"g": {"task": {"t": {"driver": "qemu", "config": {"image": "debian", "disk": {"root": {"volume": "data"}}}}}}}}`), jobspec.Options{})
	if err != nil {
		t.Fatal(err)
	}
	p := &Plan{Changes: []*Change{{ID: ID{"job", "shop", "vm"}, spec: job}}}
	if !p.usesAsDisk(ID{"volume", "shop", "data"}) || p.usesAsDisk(ID{"volume", "shop", "other"}) {
		t.Error("only the volume that the VM names is a disk")
	}
}
