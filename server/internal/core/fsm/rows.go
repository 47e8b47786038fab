package fsm

import (
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
	"github.com/berthd/berth/server/internal/core/rows"
	"github.com/berthd/berth/server/internal/core/state"
)

// rowVersion is the log format version that added compact rows. An older server stops at such an
// entry instead of skipping it.
const rowVersion = 2

// sequentialIDVersion is the log format version that added placements with sequential IDs
// (rows.IDs). An older server stops at such an entry instead of refusing its placements.
const sequentialIDVersion = 5

// versionOf returns the oldest format that can represent an entry.
func versionOf(e *berthv1.LogEntry) uint32 {
	if len(e.GetPlan().GetRows()) > 0 || len(e.GetJobRegistered().GetPlan().GetRows()) > 0 {
		return sequentialIDVersion
	}
	if e.GetJobRegistered().GetPlan() != nil ||
		slices.ContainsFunc(e.GetPlan().GetJobs(), func(c *berthv1.JobStatusChange) bool { return c.GetSpecRevision() != 0 }) ||
		slices.ContainsFunc(e.GetCollected().GetJobs(), func(r *berthv1.JobRef) bool { return r.GetSpecRevision() != 0 }) {
		return placedVersion
	}
	if slices.ContainsFunc(e.GetPlan().GetChanges(), func(c *berthv1.AllocChange) bool { return c.GetAssignment() != nil }) {
		return resizeVersion
	}
	if e.GetScheduleRun().GetSkipped() != "" {
		return resizeVersion
	}
	if len(e.GetAllocsReported().GetRows()) > 0 {
		return rowVersion
	}
	return 1
}

// rowPlacer places the rows of a plan independently of each other. It is reused across entries.
type rowPlacer struct {
	*applier
	cohort rows.Cohort
	writer *state.Cohort
	job    *berthv1.Job
	group  *berthv1.Group
	err    error // why the whole cohort cannot be placed
	nodes  []*placerNode
	grants []placerGrant

	reader rows.PlacementReader
	// nodeCache holds, by ID, the nodes that accept placements. It is valid until any node changes
	// after cacheRevision.
	nodeCache     map[string]*placerNode
	cacheRevision uint64
}

// placerNode is a node that rows refer to, or the reason why it accepts no placements.
type placerNode struct {
	state.OnNode
	usage *topology.Usage
	err   error
	// ineligible is set if the node accepts only the jobs of a maintenance or a cluster check.
	ineligible bool
}

type placerGrant struct {
	topology.Grant
	number      int
	attachments []*berthv1.AttachmentGrant
	claims      []*berthv1.VolumeGrant
	use         scheduler.Use // only if the namespace has a quota
	err         error
	pooled      bool // a claim is on a volume in a pool
}

// placeRows places rows that have already been validated.
func (a *applier) placeRows(data []byte) error {
	if len(data) == 0 {
		return nil
	}
	p := a.placer
	p.applier, p.writer, p.nodes = a, nil, p.nodes[:0]
	if changed := a.Revised(state.Topic{Table: state.TableNodes}); p.nodeCache == nil || changed != p.cacheRevision {
		p.nodeCache, p.cacheRevision = map[string]*placerNode{}, changed
	}
	if err := p.reader.Read(data, p); err != nil {
		return problem.New(problem.Invalid, "plan.rows", "%w", err)
	}
	p.closeCohort()
	return nil
}

func (p *rowPlacer) closeCohort() {
	if p.writer != nil {
		p.writer.Close()
	}
}

// Cohort implements rows.Placements.
func (p *rowPlacer) Cohort(c rows.Cohort) {
	p.closeCohort()
	p.cohort, p.grants = c, p.grants[:0]
	p.job, p.err = p.placeableJob(c.Namespace, c.Job, c.JobVersion)
	p.group = p.job.GroupNamed(c.Group)
	p.writer = p.NewCohort(c, p.timestamp)
}

// Node implements rows.Placements.
func (p *rowPlacer) Node(id []byte) {
	n := p.nodeCache[string(id)]
	if n == nil {
		if n = p.lookupNode(string(id)); n.err == nil {
			p.nodeCache[n.ID] = n
		}
	}
	p.nodes = append(p.nodes, n)
}

func (p *rowPlacer) lookupNode(id string) *placerNode {
	node, err := p.placeableNode(id, berthv1.CheckOwner) // the most permissive; reserve asks again for each job
	if err != nil {
		return &placerNode{err: err}
	}
	n := &placerNode{OnNode: state.OnNode{ID: node.GetId(), Name: node.GetName()}} // sharing the string makes later comparisons cheap
	n.ineligible = node.GetEligibility() != berthv1.Node_eligible
	n.usage, n.err = p.applier.grants.usage(id)
	return n
}

// Grant implements rows.Placements.
func (p *rowPlacer) Grant(a *berthv1.Assignment, wire string) {
	if n := len(p.grants); n < cap(p.grants) {
		p.grants = p.grants[:n+1] // reuse the memory
	} else {
		p.grants = append(p.grants, placerGrant{})
	}
	g := &p.grants[len(p.grants)-1]
	g.number, g.claims = p.writer.Grant(a, wire), a.GetVolumes()
	g.attachments = a.GetAttachments()
	g.pooled = slices.ContainsFunc(g.claims, inPool)
	if p.applier.grants.quotas.Counts(p.cohort.Namespace) {
		g.use = scheduler.UseOf(a)
	}
	if g.err = scheduler.GrantInto(&g.Grant, a); g.err != nil {
		g.err = problem.New(problem.Invalid, "assignment", "%w", g.err)
	}
}

// Run implements rows.Placements.
func (p *rowPlacer) Run(ids *rows.IDs, row, node, grant int, first uint32, count int) {
	for i := range count {
		p.Row(ids.At(row+i), node, grant, first+uint32(i), nil)
	}
}

// Row implements rows.Placements.
func (p *rowPlacer) Row(id rows.ID, node, grant int, index uint32, extra *berthv1.Alloc) {
	n, g := p.nodes[node], &p.grants[grant]
	var err error
	if p.err == nil && len(g.attachments)+len(p.group.GetNetwork().GetAttachments()) > 0 {
		c := &p.cohort
		alloc := &berthv1.Alloc{Namespace: c.Namespace, Job: c.Job, Group: c.Group, Index: index, PreviousAlloc: extra.GetPreviousAlloc()}
		err = p.checkAttachments(p.group, alloc, g.attachments)
	}
	if err == nil {
		err = p.reserve(n, g)
	}
	var volumes []*berthv1.Volume
	if err == nil && g.pooled {
		if volumes, err = p.bindVolumes(p.claimant(id, n, g, index, extra), nil); err != nil {
			n.usage.Remove(&g.Grant)
		}
	}
	if err == nil && !p.writer.Place(id, &n.OnNode, index, g.number, extra) {
		n.usage.Remove(&g.Grant)
		err = errAllocExists(id.String())
	} else if err != nil {
		if existing := p.AllocRowOf(id); existing.Exists() {
			err = errAllocExists(id.String()) // takes precedence, as in applier.reserve
		}
	}
	if err != nil {
		p.refused = append(p.refused, Refusal{AllocID: id.String(), Reason: err})
		return
	}
	p.recordClaims(volumes)
	p.applier.grants.quotas.HoldUse(p.cohort.Namespace, n.ID, &g.use)
	if !extra.GetIncoming() {
		p.setSuccessor(extra.GetPreviousAlloc(), id.String)
	}
}

// claimant returns the fields of a row that bindVolumes reads.
func (p *rowPlacer) claimant(id rows.ID, n *placerNode, g *placerGrant, index uint32, extra *berthv1.Alloc) *berthv1.Alloc {
	return &berthv1.Alloc{
		Id: id.String(), Namespace: p.cohort.Namespace, Job: p.cohort.Job, JobVersion: p.cohort.JobVersion, Group: p.cohort.Group, Index: index,
		NodeId: n.ID, Assignment: &berthv1.Assignment{Volumes: g.claims}, PreviousAlloc: extra.GetPreviousAlloc(), Incoming: extra.GetIncoming(),
	}
}

// reserve runs the checks of applier.reserve in the same order, except for attachments. On success, the grant is taken but
// the quota is not yet charged.
func (p *rowPlacer) reserve(n *placerNode, g *placerGrant) error {
	if p.err != nil {
		return p.err
	}
	if n.err != nil {
		return n.err
	}
	if n.ineligible {
		if _, err := p.placeableNode(n.ID, p.job.Maintenance()); err != nil {
			return err
		}
	}
	if err := p.checkReservation(p.job, n.ID, n.Name); err != nil {
		return err
	}
	if err := p.checkVolumes(n.ID, g.claims); err != nil {
		return err
	}
	if g.err != nil {
		return g.err
	}
	if err := p.applier.grants.checkQuota(p.cohort.Namespace, &g.use); err != nil {
		return err
	}
	return p.applier.grants.take(n.usage, n.ID, &g.Grant)
}

// reportApplier applies the rows of a report.
type reportApplier struct{ *applier }

// Update implements rows.Reports.
func (r reportApplier) Update(u *berthv1.AllocStatusUpdate) { r.applyReport(u) }

// Plain implements rows.Reports.
func (r reportApplier) Plain(id rows.ID, status berthv1.Alloc_Status, at int64) {
	stored := r.AllocRowOf(id)
	if !stored.Exists() || (stored.Ended() && !ended(status)) || berthv1.Alloc_Status_name[int32(status)] == "" {
		return
	}
	r.SetStatus(&stored, status, at, r.timestamp)
	if ended(status) && !stored.Ended() {
		r.grants.release(&stored)
	}
}
