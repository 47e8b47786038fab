package plan

import (
	"time"

	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rows"
)

// stagedGang is a gang that spans several log entries. The FSM stages the entries until all have
// arrived, so the result is known only after the last entry.
type stagedGang struct {
	name      string
	entries   []*entry
	remaining int
	err       error // of any entry that failed
	refused   []fsm.Refusal
}

// beginAtomic starts an atomic section and returns the argument for endAtomic.
func (b *batch) beginAtomic() int {
	b.flush()
	return len(b.full)
}

// endAtomic makes the entries since beginAtomic commit atomically.
func (b *batch) endAtomic(started int) {
	b.flush()
	entries := b.full[started:]
	for _, e := range entries {
		e.plan.Atomic = true
	}
	if len(entries) < 2 {
		return
	}
	g := &stagedGang{name: b.newID(), entries: entries[:len(entries):len(entries)], remaining: len(entries)}
	for _, e := range entries {
		e.gang, e.plan.Gang, e.plan.GangParts = g, g.name, uint32(len(entries))
	}
}

// finishPart records the result of one entry of a gang and reports whether it was the last. If so,
// it sets p to the result of the whole gang.
func (q *pipeline) finishPart(g *stagedGang, p *proposal) bool {
	if p.err != nil {
		g.err = p.err
	}
	g.refused = append(g.refused, p.result.Refused...)
	if g.remaining--; g.remaining > 0 {
		return false
	}
	p.err, p.result.Refused = g.err, g.refused
	if g.err != nil { // the staged entries can never commit
		q.drop = append(q.drop, g.name)
	}
	return true
}

// onCommitted processes committed entries and rolls back the placements that the FSM refused.
func (l *Loop) onCommitted(entries []*entry, refused []fsm.Refusal) {
	n := 0
	for _, e := range entries {
		n += e.placements()
		e.completed = true
	}
	l.stats.placed.Add(uint64(n - min(n, len(refused))))
	l.stats.refused.Add(uint64(len(refused)))
	for _, r := range refused {
		l.log.Warn("FSM refused a placement", "alloc", r.AllocID, "reason", r.Reason)
		if id, ok := rows.ParseID(r.AllocID); ok {
			if j, group := l.proposerOf(id); j != nil {
				j.refusals.record(group, r.Reason, time.Now())
			}
			l.rollBack(id)
		}
	}
}

// proposerOf returns the job, which may be nil, and the group of a placement or resize in flight.
func (l *Loop) proposerOf(id rows.ID) (*job, string) {
	if p, ok := l.pending[id]; ok {
		return l.jobs[p.job], p.group
	}
	a := l.view.Alloc(id.String())
	return l.jobs[jobKey{a.GetNamespace(), a.GetJob()}], a.GetGroup()
}

// onFailed rolls back the placements and resizes of failed entries.
func (l *Loop) onFailed(entries []*entry, err error) {
	n := 0
	for _, e := range entries {
		n += e.placements()
		for id, p := range l.pending {
			if p.entry == e {
				l.rollBack(id)
			}
		}
		for _, c := range e.plan.GetChanges() {
			if c.GetAssignment() != nil {
				l.rollBackResize(c.GetAllocId())
			}
		}
	}
	l.stats.failed.Add(uint64(n))
	l.log.Warn("cannot commit plan", "placements", n, "error", err)
}
