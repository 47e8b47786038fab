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
	// fewChanges is how many assignments of a job an entry changes at most for that to be small news: a small job,
	// a task that is stopped.
	fewChanges = 16
)

// feed marks the sessions of nodes whose assignments have changed, and wakes them: at once, or
// in a rush as the pacer says. Small news waits only where very much of that comes, too.
func (d *Dispatcher) feed(ctx context.Context) error {
	seen := d.began
	var all []news
	var pace pacer
	few := rush{atOnce: 100, period: 100 * time.Millisecond}
	for {
		// Whatever changes, lest the history be outrun by what concerns no session: a hundred thousand nodes that
		// register, and the next allocation had every agent sent everything anew.
		watch := d.cfg.Store.Watch(state.Topic{Table: state.TableAny})
		ok := true
		for more := true; ok && more; {
			before := seen
			all = all[:0]
			ok = d.cfg.Store.EachChange(seen, feedBatch, func(c *state.Change) { seen, all = c.Revision, appendNews(all, c) })
			d.tell(all, &pace, &few)
			more = seen != before
		}
		if !ok { // the history was outrun, or the state replaced: everybody starts anew
			seen = d.cfg.Store.Revision()
			for _, s := range d.all() {
				s.markAll()
			}
		}
		err := waitFor(ctx, watch.C, pace.wake(time.Now()))
		watch.Close()
		if err != nil {
			return err
		}
	}
}

// cameWith says that both are of one job and one entry.
func (n *news) cameWith(o *news) bool {
	return n.revision == o.revision && n.row.Job() == o.row.Job() && n.row.Namespace() == o.row.Namespace()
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

// tell marks the sessions that news concern. Those that few lets go are woken, the others are left to
// the pacer. It reads jobs from the state as it is, not from a View: a View for each session that has
// news would have the writer copy what it writes next.
func (d *Dispatcher) tell(all []news, pace *pacer, few *rush) {
	now := time.Now()
	var version jobVersion
	var job *berthv1.Job // that version
	small := false       // the job's part of the entry
	for i := range all {
		n, row := &all[i], &all[i].row
		if i == 0 || !n.cameWith(&all[i-1]) {
			small = i+fewChanges >= len(all) || !n.cameWith(&all[i+fewChanges])
		}
		s := d.session(row.NodeID())
		if s == nil {
			continue
		}
		if of := (jobVersion{row.Namespace(), row.Job(), row.JobVersion()}); !n.gone && (of != version || job == nil) {
			version, job = of, d.cfg.Store.JobVersion(of.namespace, of.job, of.version)
		}
		if n.job = job; s.mark(*n) {
			pace.waiting = append(pace.waiting, s) // small news takes a turn, too, without waiting for it
		}
		if small && few.pause(1, now) == 0 {
			s.overtake()
		} else {
			pace.lastNews = now
		}
	}
}
