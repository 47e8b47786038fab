package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestGangRoster(t *testing.T) {
	for kind, want := range map[berthv1.Job_Type]string{
		berthv1.Job_batch:   "2/3 a:1:0:true b:2:0:false c:3:0:false", // only the same attempt
		berthv1.Job_service: "2/3 a:1:0:true a:4:0:false c:3:0:false", // the newest at each index
	} {
		store, ids := state.New(), map[uint32]string{}
		put := func(tx *state.Tx, group string, index uint32, node string, port uint32) {
			ids[port] = uuid.NewString()
			tx.PutNode(&berthv1.Node{Id: node, Name: node, Address: node})
			tx.PutAlloc(&berthv1.Alloc{Id: ids[port], Namespace: "default", Job: "j", JobVersion: 1, Group: group, Index: index, NodeId: node, CreateRevision: tx.Revision(),
				Assignment: &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: "http", Port: 80}, {Name: berthv1.RendezvousPort, Port: port}}}})
		}
		store.Update(1, time.Time{}, func(tx *state.Tx) {
			tx.PutJob(&berthv1.Job{Namespace: "default", Name: "j", Version: 1, Type: kind, Gang: true, ResultGroup: "z",
				Groups: []*berthv1.Group{{Name: "z"}, {Name: "worker", Count: proto.Uint32(2)}}})
			put(tx, "worker", 1, "c", 3)
			put(tx, "worker", 0, "b", 2)
			put(tx, "z", 0, "a", 1)
		})
		store.Update(2, time.Time{}, func(tx *state.Tx) { put(tx, "worker", 0, "a", 4) })
		roster := gangRoster(store.View(), "c", ids[3])
		got := fmt.Sprintf("%d/%d", roster.GetRank(), roster.GetSize())
		for _, m := range roster.GetMembers() {
			got += fmt.Sprintf(" %s:%d:%d:%v", m.GetAddress(), m.GetPort(), m.GetGpus(), m.GetLauncher())
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", kind, got, want)
		}
		if roster := gangRoster(store.View(), "b", ids[3]); roster != nil {
			t.Errorf("%s: another node got the roster %v", kind, roster)
		}
	}
}
