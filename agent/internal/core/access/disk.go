package access

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// serveDisks serves StartEmpty, and refuses the other orders for disks, which only servers of feature level 4 send.
// After NotFound or Denied, those would let an instance start without its disks.
func (s *Server) serveDisks(order *berthv1.StreamOrder) error {
	if q := order.GetRecycle(); q.GetStartEmpty() {
		return s.allocs.StartEmpty(q.GetAllocId())
	}
	return problem.New(problem.Unavailable, "", "an upgraded agent moves and recycles disks only for upgraded servers").WithRemedy("upgrade all servers")
}
