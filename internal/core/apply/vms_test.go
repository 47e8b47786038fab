package apply

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type stoppedVM struct{ berthv1.VMServiceClient }

func (stoppedVM) GetVM(context.Context, *berthv1.GetVMRequest, ...grpc.CallOption) (*berthv1.VMInfo, error) {
	return &berthv1.VMInfo{State: berthv1.VMStopped, PublicAddress: "203.0.113.11", Networks: []*berthv1.VMNetworkInfo{{Name: "default", Addresses: []string{"10.20.0.7"}}}}, nil
}

func TestExportOfVM(t *testing.T) {
	c := New(&client.Client{VMs: stoppedVM{}})
	spec := &berthv1.VM{Image: "gold", PublicIp: true, Disks: []*berthv1.VMDisk{{Name: "root"}}}
	resolved := &berthv1.VMResolved{DefaultNetwork: "default", Disks: []*berthv1.VMOwnedDisk{
		{Name: "root", Volume: &berthv1.VolumeSpec{SizeMib: 128}}, {Name: "data", Volume: &berthv1.VolumeSpec{SizeMib: 64}, Implied: true},
		{Name: "_state", Volume: &berthv1.VolumeSpec{SizeMib: 8}},
	}}
	o := ready(ID{"vm", "default", "db"}, spec, &berthv1.Resource{Resolved: resource.Encode(resolved)})
	e, err := c.Export(t.Context(), []*Object{o}, false)
	if err != nil {
		t.Fatal(err)
	}
	want := &berthv1.VM{
		Image: "gold", Power: "stopped", PublicIp: true, PublicAddress: "203.0.113.11",
		Disks:    []*berthv1.VMDisk{{Name: "root", SizeMib: 128}, {Name: "data", SizeMib: 64}},
		Networks: []*berthv1.VMNetwork{{Name: "default", Addresses: []string{"10.20.0.7"}}},
	}
	if got := e.Documents[0].Spec; !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	kind, _ := c.Kind("vm")
	change := &Change{kind: kind, spec: want, Live: o}
	if bare, err := change.withoutHeld(t.Context()); err != nil || !proto.Equal(bare, spec) {
		t.Errorf("the export would change the VM in its own cluster: %v, %v", bare, err)
	}
	want.Size = "large"
	if bare, err := change.withoutHeld(t.Context()); err != nil || bare != nil {
		t.Errorf("an edited export is ignored: %v, %v", bare, err)
	}
}

func TestExportOmitsStandbyCopies(t *testing.T) {
	replication := func(role string) *Object {
		status := &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.ReplicationStatus{Role: role})}
		return &Object{ID: ID{"replication", "default", role}, Stored: &berthv1.Resource{Status: status}}
	}
	volume := func(name string, standby bool) *Object {
		return VolumeObject(&berthv1.Volume{Name: name, Type: berthv1.VolumeNamed, State: &berthv1.VolumeState{Standby: standby}})
	}
	e := &Export{}
	got := e.selectFrom([]*Object{replication(berthv1.RoleStandby), replication(berthv1.RolePrimary), volume("copy", true), volume("original", false)})
	if len(got) != 2 || got[0].Name != berthv1.RolePrimary || got[1].Name != "original" || len(e.Notes) != 2 {
		t.Errorf("exported %v, with the notes %q", got, e.Notes)
	}
}
