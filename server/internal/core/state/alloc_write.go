package state

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rows"
)

// Cohort adds the allocations that an entry places together. It is valid only within the Update
// that created it.
type Cohort struct {
	tx         *Tx
	c          *cohort
	registered bool // set by the first placement, which assigns the cohort's number
}

// OnNode caches the lookup of a node for placements. It stays valid across Updates, until Replace.
type OnNode struct {
	ID, Name string

	node *allocNode
}

// resolve returns the table's record of the node.
func (n *OnNode) resolve(t *allocTable) *allocNode {
	if n.node == nil || n.node.removed {
		n.node = t.node(n.ID, n.Name)
	}
	return n.node
}

// NewCohort starts a cohort of allocations with the given creation time.
func (tx *Tx) NewCohort(c rows.Cohort, at *timestamppb.Timestamp) *Cohort {
	return &Cohort{tx: tx, c: &cohort{
		job: tx.allocs.job(c.Namespace, c.Job), group: c.Group, evalID: c.EvalID, version: clampVersion(c.JobVersion),
		createRevision: tx.revision, createTime: at, createNano: nanosOf(at),
	}}
}

// Grant adds a grant with its encoding and returns its number.
func (c *Cohort) Grant(a *berthv1.Assignment, wire string) int {
	c.c.grants = append(c.c.grants, grant{a, wire})
	return len(c.c.grants) - 1
}

// Place stores a new pending allocation, or returns false if the ID is taken. extra holds the
// allocation's fields that a row does not have, and may be nil. grant is a number returned by
// Grant.
func (c *Cohort) Place(id AllocID, on *OnNode, index uint32, grant int, extra *berthv1.Alloc) bool {
	t, tx := &c.tx.allocs, c.tx
	node := on.resolve(t)
	cold, flags := "", uint8(0)
	if extra != nil || node.name != on.Name {
		a := &berthv1.Alloc{PreviousAlloc: extra.GetPreviousAlloc(), Reschedules: extra.GetReschedules(), Canary: extra.GetCanary(), Incoming: extra.GetIncoming(), Attempt: extra.GetAttempt(), Standby: extra.GetStandby(), Power: extra.GetPower(), NodeName: on.Name}
		cold, flags = encodeCold(a, node.name), flagsOf(a)
	}
	if !c.registered {
		c.registered = true
		t.register(c.c)
	}
	hot := hotRow{modifyRevision: tx.revision, assignRevision: tx.revision, modifyTime: c.c.createNano, statusTime: noTime, version: c.c.version, flags: flags}
	row := t.insert(fixedRow{key: keyOf(id), cohort: c.c.number, node: node.number, index: index, grant: uint16(grant)}, hot, cold, c.c, node)
	if !row.Exists() {
		t.pruneNode(node)
		return false
	}
	tx.recordAllocChange(&AllocRow{}, &row)
	return true
}

// Close finishes the cohort and removes records that have no allocations.
func (c *Cohort) Close() {
	t := &c.tx.allocs
	if c.registered && c.c.allocs == 0 {
		*t.cohorts.mutable(c.c.number) = nil
		t.w.cohorts.release(c.c.number)
	}
	t.pruneJob(c.c.job)
}

// SetStatus applies a status-only report, at a time in ns since 1970, and clears earlier reasons
// and tasks. The row must come from this Update.
func (tx *Tx) SetStatus(row *AllocRow, status berthv1.Alloc_Status, at int64, now *timestamppb.Timestamp) {
	after := *row
	after.hot.status, after.hot.statusTime = uint8(status), at
	after.hot.modifyRevision, after.hot.modifyTime = tx.revision, nanosOf(now)
	if after.cold != "" {
		rest := &berthv1.Alloc{}
		if err := proto.Unmarshal([]byte(after.cold), rest); err != nil {
			panic("state: cannot decode a stored allocation: " + err.Error())
		}
		rest.Tasks, rest.StatusReason = nil, ""
		after.cold = encodeCold(rest, "")
	}
	tx.allocs.update(row.slot, after.hot, after.cold)
	tx.recordAllocChange(row, &after)
}
