package dispatch

import (
	"context"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

const (
	// feedBatch is how many changes the feed takes at a time.
	feedBatch = 4096
	// fewChanges is how many assignments a small entry changes at most: a small job, a task that is stopped.
	fewChanges = 16
)

// feed marks the sessions of nodes whose assignments have changed, and wakes them: at once, or
// in a rush when there is more for each. The news of small entries waits only where very many of those come, too.
func (d *Dispatcher) feed(ctx context.Context) error {
	seen := d.began
	var all []news
	var marked []*session
	rush, few := rush{atOnce: 100, period: 300 * time.Millisecond}, rush{atOnce: 100, period: 100 * time.Millisecond}
	for {
		// Whatever changes, lest the history be outrun by what concerns no session: a hundred thousand nodes that
		// register, and the next allocation had every agent sent everything anew.
		watch := d.cfg.Store.Watch(state.Topic{Table: state.TableAny})
		ok := true
		for more := true; ok && more; {
			before := seen
			all = all[:0]
			ok = d.cfg.Store.EachChange(seen, feedBatch, func(c *state.Change) { seen, all = c.Revision, appendNews(all, c) })
			marked, more = d.tell(all, marked, &few), seen != before
		}
		if !ok { // the history was outrun, or the state replaced: everybody starts anew
			seen = d.cfg.Store.Revision()
			for _, s := range d.all() {
				s.markAll()
			}
		}
		pause := rush.pause(len(marked), time.Now())
		if pause == 0 {
			for _, s := range marked {
				s.poke()
			}
			clear(marked)
			marked = marked[:0]
		}
		err := waitFor(ctx, watch.C, pause)
		watch.Close()
		if err != nil {
			return err
		}
	}
}

// appendNews appends what an agent must hear of a change, if anything, but for the job.
func appendNews(all []news, c *state.Change) []news {
	switch before, row := c.Allocs(); {
	case c.Table != state.TableAllocs:
	case c.Kind == state.Deleted:
		return append(all, news{row: *before, revision: c.Revision, gone: true})
	case c.Kind == state.Created || row.AssignRevision() == c.Revision: // else it is the agent's own news
		return append(all, news{row: *row, revision: c.Revision, fresh: c.Kind == state.Created})
	}
	return all
}

// tell marks the sessions that news concern, and adds those that had none to marked. Those that few lets
// go are woken. It reads jobs
// from the state as it is, not from a View: a View for each session that has
// news would have the writer copy what it writes next.
func (d *Dispatcher) tell(all []news, marked []*session, few *rush) []*session {
	var version jobVersion
	var job *berthv1.Job // that version
	small := false       // the entry
	for i := range all {
		n, row := &all[i], &all[i].row
		if i == 0 || n.revision != all[i-1].revision {
			small = i+fewChanges >= len(all) || all[i+fewChanges].revision != n.revision
		}
		s := d.session(row.NodeID())
		if s == nil {
			continue
		}
		if of := (jobVersion{row.Namespace(), row.Job(), row.JobVersion()}); !n.gone && (of != version || job == nil) {
			version, job = of, d.cfg.Store.JobVersion(of.namespace, of.job, of.version)
		}
		if n.job = job; s.mark(*n) {
			marked = append(marked, s)
		}
		if small && few.pause(1, time.Now()) == 0 {
			s.poke()
		}
	}
	return marked
}
