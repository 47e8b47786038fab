package volumerules

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// quotaLab is a namespace with a storage quota of 100 MiB, and a node.
type quotaLab struct{ *state.Store }

func newQuotaLab(directories ...string) quotaLab {
	l := quotaLab{state.New()}
	l.setAgent(DirectoryLevel)
	l.write(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "shop", Quota: &berthv1.Quota{StorageMib: 100}})
		for _, name := range directories {
			tx.PutVolume(AdoptDirectory(&berthv1.Volume{Namespace: "shop", Name: name, NodeId: "n1"}, name, nil))
		}
	})
	return l
}

func (l quotaLab) write(f func(*state.Tx)) { l.Update(l.Revision()+1, time.Now(), f) }

func (l quotaLab) setAgent(level uint32) {
	l.write(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n1", FeatureLevel: level, StoragePools: []*berthv1.NodePool{{Name: LocalPool}}})
	})
}

// stops records a measurement of a directory, and reports whether that stops its writers.
func (l quotaLab) stops(name string, usedMiB uint64) bool {
	v := proto.CloneOf(Find(l.View(), "shop", name))
	RecordUsage(l.View(), v, usedMiB)
	l.write(func(tx *state.Tx) { tx.PutVolume(v) })
	return storagekind.Oversize(v)
}

func TestExemptionLastsUntilAllDataIsMeasured(t *testing.T) {
	l := newQuotaLab("a", "b")
	if l.stops("a", 80) || l.stops("b", 80) || l.stops("a", 90) {
		t.Error("the upgrade has stopped a namespace that was above its quota")
	}
	if l.stops("b", 1) || l.stops("a", 90) || !l.stops("a", 120) {
		t.Error("the exemption has not ended when the namespace fitted its quota")
	}

	l = newQuotaLab("a")
	if l.setAgent(DirectoryLevel - 1); l.stops("a", 80) || l.stops("a", 120) {
		t.Error("the exemption has ended before every agent was upgraded")
	}
}

func TestCopyOfABackupStopsNoWriter(t *testing.T) {
	l := newQuotaLab("a")
	l.stops("a", 1)
	l.write(func(tx *state.Tx) {
		tx.PutVolume(&berthv1.Volume{
			Namespace: "shop", Name: "db", NodeId: "n1", Spec: &berthv1.VolumeSpec{SizeMib: 60}, State: &berthv1.VolumeState{Id: "db", Pool: LocalPool, CopyMib: 50},
		})
	})
	if l.stops("a", 10) || !l.stops("a", 50) {
		t.Error("the copy counts, or the volume does not")
	}
}
