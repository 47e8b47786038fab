package volumerules

import (
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func localVolume(mib uint64) *berthv1.Volume {
	return volume("v", mib, func(v *berthv1.Volume) { v.Spec.Pool, v.State.Pool, v.NodeId = LocalPool, LocalPool, "n1" })
}

func TestThinLocalPool(t *testing.T) {
	thin := declared(storagekind.StoragePool.Info, LocalPool, &berthv1.StoragePool{OvercommitPercent: 300})
	if err := CheckChange(world(), nil, localVolume(2400)); !problem.Is(err, problem.Exhausted) {
		t.Errorf("without settings: got %v", err)
	}
	if err := CheckChange(world(thin), nil, localVolume(2400)); err != nil {
		t.Errorf("in a thin pool: %v", err)
	}
	s := world(thin, localVolume(2400))
	if free, reserved := SpaceOf(s, PoolNamed(s, LocalPool)).Free("n1"), ReservedMiB(s, "n1"); free != 600 || reserved != 800 {
		t.Errorf("%d MiB are free and %d reserved, want 600 and 800", free, reserved)
	}
}

func TestSettingsOfTheLocalPool(t *testing.T) {
	set := func(name string, spec *berthv1.StoragePool) *berthv1.ResourceChanged {
		return &berthv1.ResourceChanged{
			Ref: storagekind.StoragePool.Ref("", name), Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec)}},
		}
	}
	thin, full := &berthv1.StoragePool{OvercommitPercent: 300}, world(localVolume(2400))
	for name, c := range map[string]struct {
		s       State
		change  *berthv1.ResourceChanged
		refused bool
	}{
		"thin":                   {full, set(LocalPool, thin), false},
		"too tight":              {full, set(LocalPool, &berthv1.StoragePool{OvercommitPercent: 200}), true},
		"deleted while too full": {full, &berthv1.ResourceChanged{Ref: storagekind.StoragePool.Ref("", LocalPool), Change: &berthv1.ResourceChanged_Delete{Delete: true}}, true},
		"with older servers":     {world(level(4)), set(LocalPool, thin), true},
		"with a path":            {world(), set(LocalPool, &berthv1.StoragePool{Local: &berthv1.LocalPool{Path: "/srv"}}), true},
		"another without block":  {world(), set("other", thin), true},
	} {
		if err := CheckResource(c.s, c.change); (err != nil) != c.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
