package telemetry

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestCalls(t *testing.T) {
	s, store := New(), state.New()
	store.Update(1, epoch, func(tx *state.Tx) {
		tx.PutJob(&berthv1.Job{Namespace: "a", Name: "web", Version: 1, Groups: []*berthv1.Group{{Name: "g", Mesh: &berthv1.Mesh{}, Services: []*berthv1.Service{{Name: "web", Port: "p"}}}}})
		tx.PutJob(&berthv1.Job{Namespace: "b", Name: "shop", Version: 1, Groups: []*berthv1.Group{{Name: "g", Mesh: &berthv1.Mesh{Upstreams: []*berthv1.MeshUpstream{{Namespace: "a", Service: "web"}}}}}})
		tx.PutAlloc(&berthv1.Alloc{Id: id(0), Namespace: "a", Job: "web", JobVersion: 1, Group: "g", NodeId: "n1"})
		tx.PutAlloc(&berthv1.Alloc{Id: id(3), Namespace: "b", Job: "shop", JobVersion: 1, Group: "g", NodeId: "n2"})
	})
	denied := func(node, service string) *berthv1.UsageReport {
		return &berthv1.UsageReport{NodeId: node, Denied: []*berthv1.DeniedCalls{{AllocId: id(0), Service: service, Caller: "spiffe://c/ns/b/job/shop/group/g/task/berth-mesh", Count: 3}}}
	}
	s.Record(store.View(), epoch, traffic("n1", 3, "a", ""), traffic("n2", 3, "c", ""), traffic("n1", 0, "a", ""), denied("n2", "web"), denied("n1", "other"))
	if len(s.calls) > 0 {
		t.Fatalf("accepted reports of the wrong node, namespace or service: %v", s.calls)
	}
	for i := range 5 {
		s.Record(store.View(), epoch.Add(time.Duration(i)*2*time.Second), traffic("n2", 3, "a", ""), denied("n1", "web"))
	}
	now := epoch.Add(8 * time.Second)
	for _, namespace := range []string{"a", "b"} {
		got := s.Calls(namespace, now, time.Minute)
		if len(got) != 1 || got[0].GetCaller().Path() != "/ns/b/job/shop/group/g" || got[0].GetRequests() != 100 || got[0].GetErrors() != 10 ||
			got[0].GetDenied() != 15 || got[0].GetRate() != 10 || got[0].GetMeanLatency().AsDuration() != 50*time.Millisecond {
			t.Errorf("namespace %s: %v", namespace, got)
		}
	}
	if got := s.Calls("a", now, 4*time.Second); got[0].GetRequests() != 40 {
		t.Errorf("a short window: %v", got)
	}
	if got := append(s.Calls("c", now, time.Minute), s.Calls("a", now.Add(time.Hour), time.Minute)...); len(got) > 0 {
		t.Errorf("another namespace, or an hour later: %v", got)
	}
}
