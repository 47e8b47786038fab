package storage

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestSharedPoolHealth(t *testing.T) {
	for want, reported := range map[string]*berthv1.NodePool{
		"":                                    {Name: "san"},
		"is degraded: n2: a path is lost":     {Name: "san", Warning: "a path is lost"},
		"is unusable on a node: n2: no lease": {Name: "san", Problem: "no lease"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSAN(t, &berthv1.VolumeState{Pool: "san"})
			pool := proto.CloneOf(s.Store.View().Resource(storagekind.StoragePool.Ref("", "san")))
			pool.Status = &berthv1.ResourceStatus{Ready: true, ObservedGeneration: pool.GetGeneration()}
			s.write(func(tx *state.Tx) {
				tx.PutResource(pool)
				tx.PutNode(&berthv1.Node{Id: "n2", Name: "n2", Status: berthv1.Node_ready, StoragePools: []*berthv1.NodePool{reported}})
			})
			r := &feature.Report{
				View: s.Store.View(), Now: time.Now().Add(time.Hour), Leading: 2 * time.Hour,
				Times: func(*berthv1.Resource) feature.ResourceTimes { return feature.ResourceTimes{} },
			}
			s.health().Find(t.Context(), r)
			got := ""
			for _, p := range slices.DeleteFunc(r.Problems, func(p feature.Problem) bool { return p.Settling || p.Name != "san" }) {
				got += p.Summary + ": " + p.Cause
			}
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
