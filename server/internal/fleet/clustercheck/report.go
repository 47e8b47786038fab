package clustercheck

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxStatusBytes keeps the status within one log entry. No more than maxResults fit in it.
const maxStatusBytes, maxResults = 56 << 10, 1000

// maxProgress limits the results in the status of a running check, which is written every second.
const maxProgress = 100

// rowID describes a row of the report.
type rowID struct {
	order             int
	name, title, unit string
}

var (
	rowHost      = rowID{0, "host", "agent, no known fault", ""}
	rowVM        = rowID{1, "vm", "VM with KVM", ""}
	rowContainer = rowID{2, "container", "container, pinned cores", ""}
	rowGPU       = rowID{3, "gpu", "GPUs", ""}
	rowVF        = rowID{4, "vf", "virtual function", ""}
	rowNetwork   = rowID{5, "network", "network to the others", "bit/s"}
	rowMigration = rowID{7, "migration", "live migration", ""}
)

func poolRow(pool string) rowID {
	return rowID{6, "pool/" + pool, "pool " + pool + ", synced write", "s"}
}

func backupRow(target string) rowID {
	return rowID{8, "backup/" + target, "backup and restore, target " + target, ""}
}

// urgency orders the outcomes for a reader.
var urgency = map[berthv1.CheckResult_Outcome]int{
	berthv1.CheckResult_failed: 0, berthv1.CheckResult_unknown: 1, berthv1.CheckResult_slow: 2, berthv1.CheckResult_skipped: 3, berthv1.CheckResult_ok: 4,
}

type cell struct {
	row rowID
	*berthv1.CheckResult
}

func byPosition(a, b cell) int {
	return cmp.Or(cmp.Compare(a.row.order, b.row.order), cmp.Compare(a.row.name, b.row.name), cmp.Compare(a.GetNode(), b.GetNode()))
}

// report collects the results of a run. It is safe for concurrent use.
type report struct {
	start time.Time

	mu    sync.Mutex
	hosts int
	step  string
	cells []cell
	// outcomes indexes the cells by node.
	outcomes map[string]map[rowID]berthv1.CheckResult_Outcome
	// aborted is why the run could not start or finish its tests.
	aborted error
}

func newReport(start time.Time) *report {
	return &report{start: start, outcomes: map[string]map[rowID]berthv1.CheckResult_Outcome{}}
}

func (p *report) update(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *report) setHosts(n int)      { p.update(func() { p.hosts = n }) }
func (p *report) setStep(step string) { p.update(func() { p.step = step }) }
func (p *report) abort(err error)     { p.update(func() { p.aborted = cmp.Or(p.aborted, err) }) }

func (p *report) add(row rowID, node string, r *result) {
	c := cell{row, &berthv1.CheckResult{
		Node: node, Outcome: r.outcome, Value: r.value, Summary: cmp.Or(r.summary, r.outcome.String()), Cause: clip(r.cause), Remedy: clip(r.remedy),
	}}
	p.update(func() {
		if p.outcomes[node] == nil {
			p.outcomes[node] = map[rowID]berthv1.CheckResult_Outcome{}
		}
		p.cells, p.outcomes[node][row] = append(p.cells, c), r.outcome
	})
}

// passed reports whether a node has passed a test.
func (p *report) passed(row rowID, node string) (ok bool) {
	p.update(func() {
		outcome, done := p.outcomes[node][row]
		ok = done && outcome == berthv1.CheckResult_ok
	})
	return ok
}

// skippedAll reports whether a node has no result other than skipped.
func (p *report) skippedAll(node string) (all bool) {
	p.update(func() {
		all = true
		for _, outcome := range p.outcomes[node] {
			all = all && outcome == berthv1.CheckResult_skipped
		}
	})
	return all
}

// status returns the report of a running check.
func (p *report) status() *berthv1.ClusterCheckStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fit(&berthv1.ClusterCheckStatus{State: fleetkind.CheckRunning, Message: p.step}, maxProgress)
}

// final returns the report of a check that has ended. Its message is the most urgent cause.
func (p *report) final(now time.Time) *berthv1.ClusterCheckStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &berthv1.ClusterCheckStatus{State: fleetkind.CheckPassed, EndTime: timestamppb.New(now)}
	if p.aborted != nil {
		s.State, s.Message = fleetkind.CheckIncomplete, clip(p.aborted.Error())
	}
	if cells := p.byUrgency(); len(cells) > 0 {
		c := cells[0]
		message := clip(fmt.Sprintf("%s on %s: %s", c.row.title, c.GetNode(), c.GetCause()))
		if c.GetOutcome() == berthv1.CheckResult_failed {
			s.State, s.Message = fleetkind.CheckFailed, message
		} else if c.GetOutcome() == berthv1.CheckResult_unknown && p.aborted == nil {
			s.State, s.Message = fleetkind.CheckIncomplete, message
		}
	}
	return p.fit(s, maxResults)
}

func (p *report) byUrgency() []cell {
	return slices.SortedFunc(slices.Values(p.cells), func(a, b cell) int {
		return cmp.Or(cmp.Compare(urgency[a.GetOutcome()], urgency[b.GetOutcome()]), byPosition(a, b))
	})
}

// fit completes a status with all counts, and with as many results as fit up to a limit, the most urgent first.
func (p *report) fit(s *berthv1.ClusterCheckStatus, limit int) *berthv1.ClusterCheckStatus {
	s.Hosts, s.StartTime = uint32(p.hosts), timestamppb.New(p.start)
	cells, rows := p.byUrgency(), map[rowID]*berthv1.CheckRow{}
	for _, c := range cells {
		if rows[c.row] == nil {
			rows[c.row] = &berthv1.CheckRow{Name: c.row.name, Title: c.row.title, Unit: c.row.unit, Counts: map[string]uint32{}}
		}
		rows[c.row].Counts[c.GetOutcome().String()]++
	}
	for _, id := range slices.SortedFunc(maps.Keys(rows), func(a, b rowID) int { return byPosition(cell{row: a}, cell{row: b}) }) {
		s.Rows = append(s.Rows, rows[id])
	}
	// list sets the first n results, and reports whether they fit.
	list := func(n int) bool {
		for _, row := range rows {
			row.Results = nil
		}
		for _, c := range slices.SortedFunc(slices.Values(cells[:n]), byPosition) {
			rows[c.row].Results = append(rows[c.row].Results, c.CheckResult)
		}
		s.Omitted = uint32(len(cells) - n)
		return proto.Size(resource.Encode(s)) <= maxStatusBytes
	}
	if most := min(len(cells), limit); !list(most) {
		list(sort.Search(most, func(n int) bool { return !list(n + 1) }))
	}
	return s
}
