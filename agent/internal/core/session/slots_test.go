package session

import (
	"strconv"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOneNamespaceCannotTakeAllStreams(t *testing.T) {
	s := &session{c: &Client{cfg: Config{NamespaceOf: func(alloc string) string { return "of-" + alloc }}}}
	logs := func(alloc int) *berthv1.StreamOrder {
		return &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Logs{Logs: &berthv1.LogsRequest{AllocId: strconv.Itoa(alloc)}}}
	}
	fill := func(order *berthv1.StreamOrder) (release func()) {
		t.Helper()
		for i := range maxStreams {
			var err error
			if release, err = s.takeSlot(order); err != nil {
				t.Fatalf("stream %d of %v: %v", i, order, err)
			}
		}
		if _, err := s.takeSlot(order); !problem.Is(err, problem.Exhausted) {
			t.Fatalf("one more of %v: got %v", order, err)
		}
		return release
	}
	const namespaces = maxAllocStreams / maxStreams
	var release func()
	for i := range namespaces {
		release = fill(logs(i))
	}
	if _, err := s.takeSlot(logs(namespaces)); !problem.Is(err, problem.Exhausted) {
		t.Errorf("beyond the node's limit: got %v", err)
	}
	fill(&berthv1.StreamOrder{Order: &berthv1.StreamOrder_HostAction{HostAction: &berthv1.HostAction{}}})
	release()
	if _, err := s.takeSlot(logs(namespaces)); err != nil {
		t.Errorf("after a stream closed: %v", err)
	}
}
