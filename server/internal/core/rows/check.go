package rows

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Check validates encoded placements.
func (p *PlacementReader) Check(data []byte) error { return p.Read(data, discardPlacements{}) }

// discardPlacements is a Placements that ignores its input.
type discardPlacements struct{}

func (discardPlacements) Cohort(Cohort)                            {}
func (discardPlacements) Node([]byte)                              {}
func (discardPlacements) Grant(*berthv1.Assignment, string)        {}
func (discardPlacements) Run(*IDs, int, int, int, uint32, int)     {}
func (discardPlacements) Row(ID, int, int, uint32, *berthv1.Alloc) {}

// ToAllocs decodes placements into messages.
func ToAllocs(data []byte) ([]*berthv1.Alloc, error) {
	var l allocCollector
	if err := new(PlacementReader).Read(data, &l); err != nil {
		return nil, err
	}
	return l.allocs, nil
}

// allocCollector collects placements as messages.
type allocCollector struct {
	cohort Cohort
	nodes  []string
	grants []*berthv1.Assignment
	allocs []*berthv1.Alloc
}

func (l *allocCollector) Cohort(c Cohort)                       { l.cohort, l.grants = c, nil }
func (l *allocCollector) Node(id []byte)                        { l.nodes = append(l.nodes, string(id)) }
func (l *allocCollector) Grant(a *berthv1.Assignment, _ string) { l.grants = append(l.grants, a) }

func (l *allocCollector) Run(ids *IDs, row, node, grant int, first uint32, count int) {
	for i := range count {
		l.Row(ids.At(row+i), node, grant, first+uint32(i), &berthv1.Alloc{})
	}
}

func (l *allocCollector) Row(id ID, node, grant int, index uint32, a *berthv1.Alloc) {
	c := l.cohort
	a.Id, a.Namespace, a.Job, a.Group, a.EvalId, a.JobVersion = id.String(), c.Namespace, c.Job, c.Group, c.EvalID, c.JobVersion
	a.NodeId, a.Index, a.Assignment = l.nodes[node], index, l.grants[grant]
	l.allocs = append(l.allocs, a)
}
