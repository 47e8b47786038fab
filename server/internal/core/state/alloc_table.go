package state

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/ordered"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// allocTable stores allocations as rows in slabs, with pointer-free indexes over their row numbers
// (slots). Slot numbers are not part of the state: stores with the same allocations have the same
// Hash.
type allocTable struct {
	fixed slab[fixedRow]
	hot   slab[hotRow]
	cold  slab[string]

	cohorts slab[*cohort]
	nodes   slab[*allocNode]

	byID      sortedRuns[allocEntry]
	jobSlots  slotLists // by job number
	nodeSlots slotLists // by node number
	used      uint32    // slots 0 to used-1 have been in use
	jobNames  ordered.Table[*allocJob]
	nodeIDs   ordered.Table[*allocNode]

	w *allocWriter // nil in a view
}

// allocEntry maps an ID to a row.
type allocEntry struct {
	key     allocKey
	slot    uint32
	removed bool
}

func (e allocEntry) before(o allocEntry) bool { return e.key.less(o.key) }
func (e allocEntry) tombstone() bool          { return e.removed }
func (e allocEntry) prefix() uint64           { return e.key.hi }

// allocWriter holds the bookkeeping that only the live table needs.
type allocWriter struct {
	slots, cohorts, jobs, nodes numberPool

	slotByID  slotIndex
	jobByName map[[2]string]*allocJob // by namespace and name
	nodeByID  map[string]*allocNode   // by ID
	last      *cohort                 // the most recently used cohort
	loading   *loadState              // while a snapshot is read
}

// maxGrants limits the distinct grants of a cohort that is built one message at a time, because
// each new grant copies the list.
const maxGrants = 1024

type cohortKey struct {
	job            *allocJob
	group, evalID  string
	version        uint32
	createRevision uint64
	createNano     int64
}

func newAllocTable() allocTable {
	return allocTable{
		jobNames: ordered.New(func(a, b *allocJob) int {
			return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
		}),
		nodeIDs: ordered.New(func(a, b *allocNode) int { return cmp.Compare(a.id, b.id) }),
		w:       &allocWriter{jobByName: map[[2]string]*allocJob{}, nodeByID: map[string]*allocNode{}},
	}
}

func (t *allocTable) copy() allocTable {
	return allocTable{
		fixed: t.fixed.copy(), hot: t.hot.copy(), cold: t.cold.copy(), cohorts: t.cohorts.copy(), nodes: t.nodes.copy(),
		byID: t.byID.copy(), jobSlots: t.jobSlots.copy(), nodeSlots: t.nodeSlots.copy(), used: t.used, jobNames: t.jobNames.Clone(), nodeIDs: t.nodeIDs.Clone(),
	}
}

// row returns the row in a slot.
func (t *allocTable) row(slot uint32) AllocRow {
	f := t.fixed.at(slot)
	return AllocRow{fixed: *f, slot: slot, cohort: *t.cohorts.at(f.cohort), node: *t.nodes.at(f.node), hot: *t.hot.at(slot), cold: t.cold.get(slot)}
}

// slot returns an allocation's slot.
func (t *allocTable) slot(key allocKey) (uint32, bool) {
	if t.w != nil {
		return t.w.slotByID.find(&t.fixed, key)
	}
	e, ok := t.byID.find(allocEntry{key: key})
	return e.slot, ok
}

func (t *allocTable) find(key allocKey) (r AllocRow) {
	if slot, ok := t.slot(key); ok {
		r = t.row(slot)
	}
	return r
}

// from iterates over the slots in ID order, starting at first.
func (t *allocTable) from(first allocKey) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		t.byID.from(allocEntry{key: first})(func(e allocEntry) bool { return yield(e.slot) })
	}
}

// occupied reports whether a previously used slot holds an allocation.
func (t *allocTable) occupied(slot uint32) bool { return t.fixed.at(slot).cohort != removedCohort }

// all iterates over all slots in unspecified order.
func (t *allocTable) all() iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for slot := range t.used {
			if t.occupied(slot) && !yield(slot) {
				return
			}
		}
	}
}

// listSlots iterates over the slots of one list in unspecified order. For the live table it collects
// them first, because the caller may write to it.
func (t *allocTable) listSlots(lists *slotLists, number uint32) iter.Seq[uint32] {
	slots := lists.list(number)
	if t.w != nil {
		slots = slices.Values(slices.Collect(slots))
	}
	return func(yield func(uint32) bool) {
		for slot := range slots {
			if t.occupied(slot) && !yield(slot) {
				return
			}
		}
	}
}

func noSlots(func(uint32) bool) {}

func (t *allocTable) slotsByJob(namespace, name string) iter.Seq[uint32] {
	if j, ok := t.jobNames.Lookup(&allocJob{namespace: namespace, name: name}); ok {
		return t.listSlots(&t.jobSlots, j.number)
	}
	return noSlots
}

func (t *allocTable) slotsByNode(id string) iter.Seq[uint32] {
	if n, ok := t.nodeIDs.Lookup(&allocNode{id: id}); ok {
		return t.listSlots(&t.nodeSlots, n.number)
	}
	return noSlots
}

func (t *allocTable) len() int { return t.byID.len() }

// job returns a job's record, creating it if necessary.
func (t *allocTable) job(namespace, name string) *allocJob {
	j := t.w.jobByName[[2]string{namespace, name}]
	if j == nil {
		number, _ := t.w.jobs.acquire()
		j = &allocJob{namespace: namespace, name: name, number: number}
		t.w.jobByName[[2]string{namespace, name}] = j
		t.jobNames.Set(j)
	}
	return j
}

// node returns a node's record, creating it if necessary.
func (t *allocTable) node(id, name string) *allocNode {
	n := t.w.nodeByID[id]
	if n == nil {
		number, _ := t.w.nodes.acquire()
		n = &allocNode{id: id, name: name, number: number}
		t.w.nodeByID[id] = n
		t.nodeIDs.Set(n)
		*t.nodes.mutable(number) = n
	}
	return n
}

// register assigns a cohort the number by which rows refer to it.
func (t *allocTable) register(c *cohort) {
	c.number, _ = t.w.cohorts.acquire()
	*t.cohorts.mutable(c.number) = c
}

// insert writes the row of a new allocation, unless its ID is taken.
func (t *allocTable) insert(f fixedRow, h hotRow, cold string, c *cohort, n *allocNode) AllocRow {
	if _, taken := t.w.slotByID.find(&t.fixed, f.key); taken {
		return AllocRow{}
	}
	slot := t.write(f, h, cold, c, n)
	t.w.slotByID.add(f.key, slot)
	t.byID.add(allocEntry{key: f.key, slot: slot})
	return AllocRow{fixed: f, slot: slot, cohort: c, node: n, hot: h, cold: cold}
}

// write writes a new row without adding it to the ID indexes.
func (t *allocTable) write(f fixedRow, h hotRow, cold string, c *cohort, n *allocNode) uint32 {
	slot, unused := t.w.slots.acquire()
	t.used = t.w.slots.next
	if unused {
		*t.fixed.unshared(slot), *t.hot.unshared(slot) = f, h
	} else {
		*t.fixed.mutable(slot), *t.hot.mutable(slot) = f, h
	}
	if cold != "" {
		*t.cold.mutable(slot) = cold
	}
	t.jobSlots.add(c.job.number, slot, unused)
	t.nodeSlots.add(n.number, slot, unused)
	c.allocs++
	c.job.allocs++
	n.allocs++
	return slot
}

// update writes the mutable fields of an existing allocation.
func (t *allocTable) update(slot uint32, h hotRow, cold string) {
	*t.hot.mutable(slot) = h
	if t.cold.get(slot) != cold {
		*t.cold.mutable(slot) = cold
	}
}

// remove removes and returns an allocation.
func (t *allocTable) remove(key allocKey) (r AllocRow) {
	slot, ok := t.slot(key)
	if !ok {
		return r
	}
	r = t.row(slot)
	t.w.slotByID.remove(&t.fixed, key)
	t.byID.remove(allocEntry{key: key, removed: true})
	*t.fixed.mutable(slot) = fixedRow{cohort: removedCohort}
	if r.cold != "" {
		*t.cold.mutable(slot) = ""
	}
	t.releaseRefs(r.cohort, r.node)
	return r
}

// sweep drops removed slots from a list, and frees each slot that is no longer in the other list
// either.
func (t *allocTable) sweep(lists, other *slotLists, number uint32) {
	lists.sweep(number, func(slot uint32) bool {
		removed := !t.occupied(slot)
		if removed && !other.contains(slot) {
			t.w.slots.release(slot)
		}
		return removed
	})
}

// releaseRefs drops an allocation's references to its cohort, job and node, and removes those that
// become unused.
func (t *allocTable) releaseRefs(c *cohort, n *allocNode) {
	w, j := t.w, c.job
	if c.allocs--; c.allocs == 0 {
		*t.cohorts.mutable(c.number) = nil
		w.cohorts.release(c.number)
		if w.last == c {
			w.last = nil
		}
	}
	j.allocs--
	n.allocs--
	if j.unswept++; sweepDue(j.allocs, j.unswept) {
		t.sweep(&t.jobSlots, &t.nodeSlots, j.number)
		j.unswept = 0
	}
	if n.unswept++; sweepDue(n.allocs, n.unswept) {
		t.sweep(&t.nodeSlots, &t.jobSlots, n.number)
		n.unswept = 0
	}
	t.pruneJob(j)
	t.pruneNode(n)
}

// pruneJob removes a job's record if it has no allocations.
func (t *allocTable) pruneJob(j *allocJob) {
	if name := [2]string{j.namespace, j.name}; j.allocs == 0 && t.w.jobByName[name] == j {
		t.jobNames.Delete(j)
		delete(t.w.jobByName, name)
		t.w.jobs.release(j.number)
	}
}

// pruneNode removes a node's record if it has no allocations.
func (t *allocTable) pruneNode(n *allocNode) {
	if n.allocs == 0 && t.w.nodeByID[n.id] == n {
		n.removed = true
		t.nodeIDs.Delete(n)
		delete(t.w.nodeByID, n.id)
		t.w.nodes.release(n.number)
		*t.nodes.mutable(n.number) = nil
	}
}

// put stores an allocation and returns its row before and after the write.
func (t *allocTable) put(a *berthv1.Alloc) (before, after AllocRow) {
	id, ok := ParseAllocID(a.GetId())
	if !ok {
		panic("state: invalid allocation ID: " + a.GetId())
	}
	key := keyOf(id)
	if slot, ok := t.slot(key); ok {
		before = t.row(slot)
		if before.sameFixed(a) {
			hot, cold := hotOf(a), encodeCold(a, before.node.name)
			t.update(slot, hot, cold)
			after = before
			after.hot, after.cold = hot, cold
			return before, after
		}
		t.remove(key)
	}
	n := t.node(a.GetNodeId(), a.GetNodeName())
	c, grant := t.cohortOf(a)
	return before, t.insert(fixedRow{key: key, cohort: c.number, node: n.number, index: a.GetIndex(), grant: grant}, hotOf(a), encodeCold(a, n.name), c, n)
}

func hotOf(a *berthv1.Alloc) hotRow {
	return hotRow{
		modifyRevision: a.GetModifyRevision(), assignRevision: a.GetAssignRevision(),
		modifyTime: nanosOf(a.GetModifyTime()), statusTime: nanosOf(a.GetStatusTime()),
		version: clampVersion(a.GetJobVersion()), desired: uint8(a.GetDesired()), status: uint8(a.GetStatus()), flags: flagsOf(a),
	}
}

// clampVersion narrows a job version to 32 bits.
func clampVersion(v uint64) uint32 { return uint32(min(v, math.MaxUint32)) }

// sameFixed reports whether a message has the same immutable fields as the row.
func (r *AllocRow) sameFixed(a *berthv1.Alloc) bool {
	c := r.cohort
	return a.GetNodeId() == r.node.id && a.GetIndex() == r.fixed.index && a.GetGroup() == c.group && a.GetJob() == c.job.name &&
		a.GetNamespace() == c.job.namespace && a.GetEvalId() == c.evalID && a.GetCreateRevision() == c.createRevision &&
		nanosOf(a.GetCreateTime()) == c.createNano && sameAssignment(a.GetAssignment(), r.Assignment())
}

func sameAssignment(a, b *berthv1.Assignment) bool { return a == b || proto.Equal(a, b) }

// cohortOf finds or creates an allocation's cohort and its grant in it.
func (t *allocTable) cohortOf(a *berthv1.Alloc) (*cohort, uint16) {
	w := t.w
	key := cohortKey{t.job(a.GetNamespace(), a.GetJob()), a.GetGroup(), a.GetEvalId(), clampVersion(a.GetJobVersion()),
		a.GetCreateRevision(), nanosOf(a.GetCreateTime())}
	c := w.last
	if w.loading != nil {
		c = w.loading.cohorts[key]
	}
	if c == nil || c.key() != key || len(c.grants) >= maxGrants {
		c = &cohort{job: key.job, group: key.group, evalID: key.evalID, version: key.version,
			createRevision: key.createRevision, createNano: key.createNano, createTime: a.GetCreateTime()}
		t.register(c)
	}
	grant := uint16(noGrant)
	if a.GetAssignment() != nil {
		if grant = c.findGrant(a.GetAssignment()); grant == noGrant {
			amended := *c // a view may share it
			amended.grants = append(slices.Clip(c.grants), newGrant(a.GetAssignment()))
			c, grant = &amended, uint16(len(amended.grants)-1)
			*t.cohorts.mutable(c.number) = c
		}
	}
	w.last = c
	if w.loading != nil {
		w.loading.cohorts[key] = c
	}
	return c, grant
}

func (c *cohort) key() cohortKey {
	return cohortKey{c.job, c.group, c.evalID, c.version, c.createRevision, c.createNano}
}

// findGrant searches the cohort's most recent grants, returning noGrant if none matches.
func (c *cohort) findGrant(a *berthv1.Assignment) uint16 {
	for i := len(c.grants) - 1; i >= max(0, len(c.grants)-8); i-- {
		if sameAssignment(c.grants[i].message, a) {
			return uint16(i)
		}
	}
	return noGrant
}
