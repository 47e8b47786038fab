package ovndb

import (
	"sync/atomic"
	"testing"

	"github.com/berthd/berth/internal/testkit/ovsdbtest"
	"github.com/berthd/berth/problem"
)

// A partial count would stay the same while the database is being filled, and let nodes connect early.
func TestCountFailsWithItsQueries(t *testing.T) {
	s := &Service{cfg: Config{Dir: t.TempDir()}}
	var slow atomic.Bool
	ovsdbtest.Serve(t, s.socket(northbound), func(table string) string {
		if table == "ACL" && slow.Load() {
			return ""
		}
		return "[{}, {}]"
	})
	if switches, objects, err := s.count(t.Context()); switches != 2 || objects != 12 || err != nil {
		t.Errorf("%d switches and %d objects: %v", switches, objects, err)
	}
	slow.Store(true)
	if _, objects, err := s.count(t.Context()); !problem.Is(err, problem.Unavailable) {
		t.Errorf("%d objects, although a query has failed: %v", objects, err)
	}
}
