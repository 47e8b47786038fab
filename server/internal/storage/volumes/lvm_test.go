package volumes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func sanNode(id string) *berthv1.Node {
	return &berthv1.Node{Id: id, Name: id, Status: berthv1.Node_ready, FeatureLevel: 4, StoragePools: []*berthv1.NodePool{{Name: "san", Problem: "not formatted"}}}
}

// declare stores a pool, with the status that its controller gives it.
func (f *failover) declare(t *testing.T, name string, spec *berthv1.StoragePool) {
	r := &berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: name, Spec: resource.Encode(spec)}
	f.write(func(tx *state.Tx) { tx.PutResource(r) })
	status := &berthv1.ResourceStatus{}
	if _, err := f.poolStatus(t.Context(), r, spec, status); err != nil {
		t.Fatal(err)
	}
	f.write(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: r.GetKind(), Name: name, Spec: r.GetSpec(), Status: status})
	})
}

func TestHostIDs(t *testing.T) {
	f, pool := newFailover(), volumerules.Pool{Name: "san"}
	f.write(func(tx *state.Tx) {
		for i := range maxHostID + 1 {
			tx.PutNode(sanNode(fmt.Sprint("host", i)))
		}
	})
	ids := assignHostIDs(f.store.View(), pool, map[string]uint32{"host7": 1, "removed": 2, "n1": 3})
	all := slices.Compact(slices.Sorted(maps.Values(ids)))
	if len(ids) != maxHostID || len(all) != maxHostID || all[0] != 1 || all[maxHostID-1] != maxHostID {
		t.Errorf("%d nodes have %d different IDs, from %d to %d", len(ids), len(all), all[0], all[len(all)-1])
	}
	if ids["host7"] != 1 || ids["n1"] != 3 || ids["removed"] != 0 || ids["n2"] != 0 {
		t.Errorf("a kept, a silent, a removed and an uninvolved node have %d, %d, %d and %d", ids["host7"], ids["n1"], ids["removed"], ids["n2"])
	}
	if !maps.Equal(assignHostIDs(f.store.View(), pool, ids), ids) {
		t.Error("a second pass changes the IDs")
	}
}

// replyStream answers with a result or a problem.
type replyStream struct {
	doneStream
	frame *berthv1.StreamFrame
}

func (s *replyStream) Recv() (frame *berthv1.StreamFrame, _ error) {
	if frame, s.frame = s.frame, nil; frame == nil {
		return s.doneStream.Recv()
	}
	return frame, nil
}

func TestFormatPool(t *testing.T) {
	noLUN := problem.New(problem.NotFound, "", "this node has no LUN")
	for _, test := range []struct {
		name, pool, wipe string
		answers          map[string]*problem.Error
		other            *berthv1.StoragePool
		volume, inUse    bool
		asked, want      string
	}{
		{name: "one node", pool: "san", wipe: "swap", asked: "a", want: "a: swap"},
		{name: "the next node", pool: "san", answers: map[string]*problem.Error{"a": noLUN}, asked: "ab", want: "b: "},
		{name: "no node", pool: "san", answers: map[string]*problem.Error{"a": noLUN, "b": noLUN}, asked: "ab", want: "no node can use the LUN (a: this node has no LUN)"},
		{name: "a failure", pool: "san", answers: map[string]*problem.Error{"a": problem.New(problem.Unavailable, "", "vgcreate")}, asked: "a", want: "node a: vgcreate"},
		{name: "a wipe of volumes", pool: "san", wipe: "swap", volume: true, want: "should hold volume default/db"},
		{name: "repeated with volumes", pool: "san", volume: true, asked: "a", want: "a: "},
		{name: "another pool's LUN", pool: "san", other: &berthv1.StoragePool{Lun: &berthv1.LUNPool{Wwids: []string{"35000C50015EA71AC"}}}, want: "also belongs to storage pool other"},
		{name: "another type", pool: "other", other: &berthv1.StoragePool{Local: &berthv1.LocalPool{}}, want: "needs no formatting"},
		{name: "in use", pool: "san", wipe: "swap", inUse: true, want: "b:  <nil>"},
		{name: "unknown", pool: "none", want: "not declared"},
	} {
		t.Run(test.name, func(t *testing.T) {
			f, asked := newFailover(), ""
			f.write(func(tx *state.Tx) {
				tx.PutNode(sanNode("a"))
				tx.PutNode(sanNode("b"))
				if test.volume {
					tx.PutVolume(&berthv1.Volume{Namespace: "default", Name: "db", Status: berthv1.Volume_ready, Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{Id: "db", Pool: "san"}})
				}
			})
			if test.inUse {
				f.setNode("b", func(n *berthv1.Node) { n.StoragePools[0].Problem = "" })
			}
			if f.declare(t, "san", &berthv1.StoragePool{Lvm: &berthv1.LVMPool{Wwid: "naa.5000c50015ea71ac"}}); test.other != nil {
				f.declare(t, "other", test.other)
			}
			f.cfg.Open = func(_ context.Context, node string, o *berthv1.StreamOrder) (Stream, error) {
				access, err := f.OpenPool(&berthv1.OpenPoolRequest{NodeId: node, Name: "san"})
				if id := o.GetVolume().GetAccess().GetPool().GetHostId(); id == 0 || id != access.GetHostId() {
					t.Errorf("the order has the host ID %d, and OpenPool returns %v, %v", id, access, err)
				}
				if asked += node; test.answers[node] != nil {
					return &replyStream{frame: &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Problem{Problem: test.answers[node].Proto()}}}, nil
				}
				return &replyStream{frame: &berthv1.StreamFrame{Body: &berthv1.StreamFrame_Volume{Volume: &berthv1.VolumeResult{Content: o.GetVolume().GetName()}}}}, nil
			}
			r, err := f.FormatPool(t.Context(), &berthv1.FormatPoolRequest{Name: test.pool, Wipe: test.wipe})
			if got := fmt.Sprint(r.GetNodeName(), ": ", r.GetContent(), " ", err); !strings.Contains(got, test.want) || asked != test.asked {
				t.Errorf("got %q after asking %q", got, asked)
			}
		})
	}
}

func TestPoolWarning(t *testing.T) {
	f := newFailover()
	for _, id := range []string{"n1", "n3"} { // n1 is down
		f.setNode(id, func(n *berthv1.Node) { n.StoragePools[0].Warning = "a path is lost" })
	}
	if e := f.survey(f.store.View(), "fast")[0]; e.GetWarning() != "n3: a path is lost" || e.GetNodes() != 2 || e.GetProblem() != "" {
		t.Errorf("the pool is %v", e.PoolUsage)
	}
}
