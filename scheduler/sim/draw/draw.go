// Package draw renders a fleet as SVG: each node's NUMA cells with their cores, shared CPU,
// memory, hugepages and devices, coloured by holder. The output is deterministic and has no
// scripts or external references. Details are in title elements, which browsers show on hover. The
// colours follow the reader's light or dark theme.
package draw

import (
	"cmp"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Fleet is the content of a drawing.
type Fleet struct {
	// Title is the heading.
	Title string
	Nodes []Node
	// Allocs are the allocations that hold grants. Allocations on nodes that are not in Nodes are
	// ignored.
	Allocs []Alloc
	// ByPriority colours by priority instead of by job.
	ByPriority bool
}

// Node is a node to draw.
type Node struct {
	*berthv1.Node
	Mark Mark
}

// Mark highlights a change to a node or an allocation.
type Mark uint8

// The possible marks.
const (
	Unmarked Mark = iota
	Added         // does not exist yet
	Leaving       // will be removed or drained
)

// Alloc is an allocation to draw.
type Alloc struct {
	*berthv1.Alloc
	Priority uint32
	Mark     Mark
}

// name returns the allocation's display name.
func (a *Alloc) name() string {
	return fmt.Sprintf("%s.%s[%d]", a.GetJob(), a.GetGroup(), a.GetIndex())
}

// SVG draws the fleet.
func SVG(f *Fleet) []byte {
	p := newPainter(f)
	boxes, width, height := p.layout()
	return render(f, p.legend(), boxes, width, height)
}

// box is a rectangle in pixels. Boxes that differ only in position are merged into one path.
type box struct {
	x, y, w, h int
	class      string // CSS class
	title      string
	text       string // left-aligned label; a box with text has no fill
}

// painter computes the layout.
type painter struct {
	f            *Fleet
	allocsByNode map[string][]*Alloc // by node ID, in a stable order
	colour       map[string]int      // by job
	size         size
	boxes        []box
}

// size holds the dimensions of a drawing, in pixels.
type size struct {
	core   int // side of a core's square
	gap    int // between parts
	text   int // font size
	labels bool
	width  int // minimum width of the drawing
}

// sizeFor returns smaller dimensions for larger fleets.
func sizeFor(nodes int) size {
	switch {
	case nodes <= 8:
		return size{core: 11, gap: 4, text: 12, labels: true, width: 1000}
	case nodes <= 40:
		return size{core: 7, gap: 3, text: 11, width: 1200}
	case nodes <= 400:
		return size{core: 4, gap: 2, text: 9, width: 1600}
	}
	return size{core: 2, gap: 1, text: 6, width: 2400}
}

// colours is the number of job colours in the style sheet.
const colours = 12

func newPainter(f *Fleet) *painter {
	p := &painter{f: f, allocsByNode: map[string][]*Alloc{}, colour: map[string]int{}, size: sizeFor(len(f.Nodes))}
	var jobs []string
	for i := range f.Allocs {
		a := &f.Allocs[i]
		p.allocsByNode[a.GetNodeId()] = append(p.allocsByNode[a.GetNodeId()], a)
		jobs = append(jobs, a.GetNamespace()+"/"+a.GetJob())
	}
	slices.Sort(jobs)
	for i, job := range slices.Compact(jobs) {
		p.colour[job] = i % colours
	}
	for _, allocs := range p.allocsByNode {
		slices.SortStableFunc(allocs, func(a, b *Alloc) int {
			return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetJob(), b.GetJob()),
				cmp.Compare(a.GetGroup(), b.GetGroup()), cmp.Compare(a.GetIndex(), b.GetIndex()), cmp.Compare(a.GetId(), b.GetId()))
		})
	}
	return p
}

// class returns the CSS class of an allocation's resources.
func (p *painter) class(a *Alloc) string {
	c := fmt.Sprintf("j%d", p.colour[a.GetNamespace()+"/"+a.GetJob()])
	if p.f.ByPriority {
		c = fmt.Sprintf("p%d", band(a.Priority))
	}
	switch a.Mark {
	case Added:
		return c + " new"
	case Leaving:
		return c + " old"
	}
	return c
}

// band returns the colour band of a priority: 0-24, 25-49, 50-74, or 75 and above.
func band(priority uint32) int { return int(min(priority/25, 3)) }

func (p *painter) describe(a *Alloc, holds string) string {
	mark := map[Mark]string{Added: " (new)", Leaving: " (leaving)"}[a.Mark]
	return fmt.Sprintf("%s%s, priority %d: %s", a.name(), mark, a.Priority, holds)
}

// entry is a line of the legend.
type entry struct{ class, text string }

// legend returns the legend. If there are many jobs, it lists the largest.
func (p *painter) legend() []entry {
	var out []entry
	marked := map[Mark]bool{}
	if p.f.ByPriority {
		for i, text := range []string{"priority below 25", "25 to 49", "50 to 74", "75 and more"} {
			out = append(out, entry{fmt.Sprintf("p%d", i), text})
		}
	}
	count := map[string]int{}
	for _, allocs := range p.allocsByNode {
		for _, a := range allocs {
			count[a.GetNamespace()+"/"+a.GetJob()]++
			marked[a.Mark] = true
		}
	}
	if !p.f.ByPriority {
		const maxJobs = 12
		var jobs []string
		for job := range count {
			jobs = append(jobs, job)
		}
		slices.SortFunc(jobs, func(a, b string) int { return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a, b)) })
		for _, job := range jobs[:min(len(jobs), maxJobs)] {
			out = append(out, entry{fmt.Sprintf("j%d", p.colour[job]), fmt.Sprintf("%s (%d)", job, count[job])})
		}
		if len(jobs) > maxJobs {
			out = append(out, entry{"", fmt.Sprintf("and %d more jobs", len(jobs)-maxJobs)})
		}
	}
	out = append(out, entry{"free", "free"}, entry{"reserved", "reserved or unhealthy"})
	if marked[Added] {
		out = append(out, entry{"free new", "new"})
	}
	if marked[Leaving] {
		out = append(out, entry{"free old", "leaving"})
	}
	return out
}
