package manager_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage/storagetest"
	"github.com/berthd/berth/internal/testkit/cephtest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Data without a record can be adopted unless it is in use or encrypted.
func TestInspect(t *testing.T) {
	suite.Full(t)
	for _, name := range []string{"local", "mounted", "rbd"} {
		t.Run(name, func(t *testing.T) {
			servers, pool := &storagetest.Servers{}, localPool(t.TempDir())
			switch name {
			case "mounted":
				pool = filesystemPool("mounted", markedDir(t))
			case "rbd":
				pool = cephtest.Start(t).Access("fast")
			}
			n := storagetest.NewNode(t, servers, nil)
			inspect := func(v *berthv1.VolumeAccess) (*berthv1.VolumeResult, error) {
				unknown := &berthv1.VolumeAccess{Pool: pool, Volume: proto.CloneOf(v.GetVolume())}
				unknown.Volume.Spec, unknown.Volume.State = &berthv1.VolumeSpec{}, &berthv1.VolumeState{Id: v.GetVolume().GetState().GetId()}
				return n.Serve(t.Context(), &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_inspect, Access: unknown}, nil)
			}
			plain, encrypted := servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: 16}), servers.Volume(pool, &berthv1.VolumeSpec{SizeMib: 16, Encrypted: true})
			_, err := inspect(plain)
			wantError(t, err, problem.NotFound, "")
			n.Do(berthv1.VolumeOrder_create, plain, "")
			n.Do(berthv1.VolumeOrder_create, encrypted, "")
			_, err = inspect(encrypted)
			wantError(t, err, problem.Conflict, "encrypted")
			n.Use(storagetest.Claim("a", plain))
			if _, err = inspect(plain); err == nil {
				t.Error("data in use was accepted")
			}
			n.Release("a")
			if result, err := inspect(plain); err != nil || result.GetSizeMib() != 16 {
				t.Errorf("got %v, %v, want 16 MiB", result, err)
			}
		})
	}
}
