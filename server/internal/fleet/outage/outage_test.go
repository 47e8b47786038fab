package outage

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var now = time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)

func node(i int, status berthv1.Node_Status, since time.Duration) *berthv1.Node {
	return &berthv1.Node{Id: fmt.Sprintf("n%05d", i), Status: status, StatusTime: timestamppb.New(now.Add(-since))}
}

// fleet returns a Pacer whose nodes are, in order, silent, ready and long gone.
func fleet(silent, ready, gone int) *Pacer {
	p := &Pacer{}
	for i := range silent + ready + gone {
		switch {
		case i < silent:
			p.Track(nil, node(i, berthv1.Node_down, 0))
		case i < silent+ready:
			p.Track(nil, node(i, berthv1.Node_ready, 0))
		default:
			p.Track(nil, node(i, berthv1.Node_down, time.Hour))
		}
	}
	p.Update(now)
	return p
}

func TestTurns(t *testing.T) {
	for _, c := range []struct {
		silent, ready, gone int
		last                time.Duration // the last turn; 0 if there is no mass outage
	}{
		{1, 0, 0, 0},
		{2, 1, 0, 20 * time.Second},
		{2, 8, 0, 0},
		{3, 7, 0, 30 * time.Second},
		{1, 2, 50, 0},
		{3, 1, 50, 30 * time.Second},
		{5000, 5000, 0, window},
	} {
		p, last := fleet(c.silent, c.ready, c.gone), time.Duration(0)
		if turns := slices.Collect(maps.Values(p.Turns())); len(turns) > 0 {
			last = slices.MaxFunc(turns, time.Time.Compare).Sub(now)
		}
		if last != c.last || p.Active() != (c.last > 0) {
			t.Errorf("%+v: the last turn is after %s; active: %t", c, last, p.Active())
		}
	}
}

func TestRemainingNodesAreReleased(t *testing.T) {
	p := fleet(10, 0, 0)
	for i := range 9 {
		p.Track(node(i, berthv1.Node_down, 0), node(i, berthv1.Node_ready, 0))
	}
	_, released := p.Update(now)
	if turn := p.Turns()["n00009"]; !slices.Equal(released, []string{"n00009"}) || turn.Sub(now) != release || p.Active() || len(p.Turns()) != 1 {
		t.Errorf("released %v; turns %v", released, p.Turns())
	}
}
