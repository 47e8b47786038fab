package simulator

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMainObstacleIsThatOfTheClosestNode(t *testing.T) {
	e := &berthv1.Explanation{Failed: []*berthv1.FailedCheck{
		{Check: "pool", Detail: "another pool", Nodes: 9}, {Check: "driver", Detail: "no driver", Nodes: 2}, {Check: "cpu", Detail: "no CPU", Nodes: 1},
	}}
	if got := mainObstacle(e); got != "no driver" {
		t.Errorf("without a close node: %q", got)
	}
	e.Nearest = []*berthv1.NearMiss{{Shortfalls: []*berthv1.Shortfall{{Resource: "cpu"}}}}
	if got := mainObstacle(e); got != "no CPU" {
		t.Errorf("with a node that lacks only CPU: %q", got)
	}
}
