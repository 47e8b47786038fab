package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A task moves to another node while it runs (docs/adr/0015). The successor's agent asks
// for it, through the servers; the two talk until the task is handed over. One record
// decides whose it is, that of the task that has it: until MovedTo is stored there it goes
// on here whatever happens, from then on only the successor may run it, and is told so as
// often as it asks.

// Talk carries what two agents say to each other while a task moves. Recv gives what went
// wrong on either side, or on the way.
type Talk interface {
	Send(*berthv1.MoveFrame) error
	Recv() (*berthv1.MoveFrame, error)
	Close() error
}

const (
	// moveTries is how often a task is sent before its successor gives up.
	moveTries = 4
	// movePeriod is how often it is said how far a move is.
	movePeriod = time.Second
)

// departure is that a task is to be sent to where an offer leads.
type departure struct {
	ctx   context.Context //nolint:containedctx // of the talk, which ends the sending
	to    string          // the successor
	offer []byte
	told  func(drivers.MoveProgress)
	done  chan error
}

// handOvers has one talk at a time about an alloc: a newer one ends the one before.
type handOvers struct {
	cancel context.CancelFunc
	over   chan struct{}
}

// HandOver lets an alloc's task go on as its successor's. It returns when that is so, or
// when it goes on here.
func (m *Manager) HandOver(ctx context.Context, id, successor string, talk Talk) error {
	m.mu.Lock()
	a := m.allocs[id]
	m.mu.Unlock()
	if a == nil || len(a.tasks) == 0 {
		return problem.New(problem.NotFound, "alloc_id", "the node knows no tasks of allocation %s", id)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	now := &handOvers{cancel, make(chan struct{})}
	defer close(now.over)
	a.mu.Lock()
	before, t := a.talk, a.tasks[a.mover()]
	a.talk = now
	a.mu.Unlock()
	if before != nil {
		before.cancel()
		<-before.over
	}
	return t.handOver(ctx, successor, talk)
}

// mover is the task of a group that moves while it runs; the others end there and start anew
// here. The servers move no group with several that can; of one with none it is any, which says
// that it cannot. It is called with mu held.
func (a *alloc) mover() int {
	return max(0, slices.IndexFunc(a.tasks, func(t *task) bool {
		d := a.m.cfg.Driver(findTask(a.group, t.def).GetDriver())
		return d != nil && d.Info().Has(drivers.CapMigrate)
	}))
}

func (t *task) handOver(ctx context.Context, successor string, talk Talk) error {
	if said, err := t.handedOver(successor); err != nil {
		return err
	} else if said {
		return talk.Send(handedOver(nil))
	}
	d, err := t.driver()
	if err != nil {
		return err
	}
	m, ok := drivers.As[drivers.Migrator](d, drivers.CapMigrate)
	if !ok {
		return problem.New(problem.Unsupported, t.def, "the driver %q moves no tasks while they run", d.Info().Name)
	}
	about, err := m.Describe(ctx, taskID(t.key.Alloc, t.key.Task))
	if problem.Is(err, problem.NotFound) { // not recovered yet, or being started again
		return problem.New(problem.Unavailable, t.def, "the task does not run just now")
	}
	if err != nil {
		return err
	}
	if err := talk.Send(&berthv1.MoveFrame{Body: &berthv1.MoveFrame_Description{Description: about}}); err != nil {
		return err
	}
	answer, err := talk.Recv()
	if err != nil {
		return err
	}
	var still time.Time
	dep := &departure{ctx: ctx, to: successor, offer: answer.GetOffer(), done: make(chan error, 1)}
	dep.told = spaced(func(p drivers.MoveProgress) {
		_ = talk.Send(&berthv1.MoveFrame{Body: &berthv1.MoveFrame_Progress{Progress: &berthv1.Migration{
			Phase: p.Phase, TotalBytes: p.TotalBytes, SentBytes: p.SentBytes,
		}}}) // a talk that is broken has ended ctx
	}, &still)
	t.order(func() { t.departs = dep })
	select {
	case err = <-dep.done:
	case <-t.done:
		select {
		case err = <-dep.done:
		default:
			err = problem.New(problem.Unavailable, "", "the task's agent ends, or the task has ended")
		}
	}
	if err != nil {
		return err
	}
	return talk.Send(handedOver(&still))
}

// spaced passes on news of another phase, and others once in movePeriod. still is when the
// task was stopped; it is read when the news have ended.
func spaced(tell func(drivers.MoveProgress), still *time.Time) func(drivers.MoveProgress) {
	var last time.Time
	phase := ""
	return func(p drivers.MoveProgress) {
		*still = p.StillSince
		if p.StillSince.IsZero() && (p.Phase != phase || time.Since(last) >= movePeriod) {
			phase, last = p.Phase, time.Now()
			tell(p)
		}
	}
}

func handedOver(still *time.Time) *berthv1.MoveFrame {
	h := &berthv1.HandedOver{}
	if still != nil && !still.IsZero() {
		h.Downtime = durationpb.New(time.Since(*still))
	}
	return &berthv1.MoveFrame{Body: &berthv1.MoveFrame_HandedOver{HandedOver: h}}
}

// handedOver says whether the task was handed over to that successor.
func (t *task) handedOver(successor string) (bool, error) {
	t.alloc.mu.Lock()
	defer t.alloc.mu.Unlock()
	switch to := t.alloc.states[t.def].GetMovedTo(); to {
	case "":
		return false, nil
	case successor:
		return true, nil
	default:
		return false, problem.New(problem.Conflict, "successor_id", "the task has moved to allocation %s", to)
	}
}

// depart sends the task, and makes it the successor's.
func (t *task) depart(ctx context.Context, wakes uint64) error {
	t.mu.Lock()
	dep := t.departs
	t.departs = nil
	t.mu.Unlock()
	err := t.send(ctx, wakes, dep)
	if err == nil {
		if err := t.m.fault("sent"); err != nil {
			return err
		}
		err = t.giveAway(dep.to)
	}
	if err != nil {
		t.attached = false // Recover has it go on, should it stand still
		t.event("migration", "goes on here: "+err.Error())
		t.publish(false)
		dep.done <- err
		return nil
	}
	if err := t.m.fault("handed over"); err != nil {
		return err
	}
	dep.done <- nil
	return nil
}

func (t *task) send(ctx context.Context, wakes uint64, dep *departure) error {
	d, err := t.driver()
	if err != nil {
		return err
	}
	m, ok := drivers.As[drivers.Migrator](d, drivers.CapMigrate)
	if !ok {
		return problem.New(problem.Unsupported, t.def, "the driver %q moves no tasks while they run", d.Info().Name)
	}
	t.event("migration", "is being copied to another node, as allocation "+dep.to)
	t.publish(false)
	opCtx, release := t.interruptible(ctx, wakes, true)
	defer release()
	opCtx, cancel := context.WithCancel(opCtx)
	defer cancel()
	defer context.AfterFunc(dep.ctx, cancel)()
	if err := m.Send(opCtx, taskID(t.key.Alloc, t.key.Task), dep.offer, dep.told); err != nil {
		if opCtx.Err() != nil {
			return problem.New(problem.Unavailable, "", "the move was called off")
		}
		return err
	}
	if dep.ctx.Err() != nil {
		return problem.New(problem.Unavailable, "", "the other node has left")
	}
	return nil
}

// giveAway stores that the task is the successor's. If that cannot be stored, it is not.
func (t *task) giveAway(to string) error {
	rec := t.rec.Clone()
	rec.Phase, rec.State.MovedTo = store.Exited, to
	err := t.m.cfg.Store.SaveTask(t.key, rec, func() *berthv1.AllocStatusUpdate { return nil })
	if err != nil {
		t.unsaved = true // what is stored is to be what is so, by all means
		return problem.New(problem.Unavailable, "", "the task could not be handed over: %w", err)
	}
	t.rec, t.attached = rec, false
	t.lookAway()
	t.event("migration", "has moved to another node, and goes on as allocation "+to)
	t.publish(true) // before anybody can ask again: who was told "it is here" throws away what has come
	return nil
}

// refuse answers a departure that cannot be now.
func (t *task) refuse() {
	t.mu.Lock()
	dep := t.departs
	t.departs = nil
	t.mu.Unlock()
	if dep != nil {
		dep.done <- problem.New(problem.Unavailable, "", "the task is started or stopped just now")
	}
}

// comes says that the task comes from another node while it runs, and is not here yet.
func (t *task) comes() bool {
	t.alloc.mu.Lock()
	defer t.alloc.mu.Unlock()
	return t.alloc.cur.GetIncoming() && !t.rec.Arrived && t.alloc.tasks[t.alloc.mover()] == t
}

// arrival is a task that has just come.
type arrival struct {
	at    time.Time
	still *durationpb.Duration // how long it had stood still by then; nil: it is not known
}

// comeOver takes the task over in the place of preparing it. Only what says for certain
// that it stays where it is has the alloc fail: what is in doubt is asked again.
func (t *task) comeOver(ctx context.Context, wakes uint64, d drivers.Driver, dt *drivers.Task) error {
	opCtx, release := t.interruptible(ctx, wakes, true)
	err := t.takeOver(opCtx, d, dt)
	called := opCtx.Err() != nil
	release()
	switch {
	case errors.Is(err, errFault):
		return err
	case err != nil && called:
		return nil
	case err != nil && slices.Contains(certain, problem.KindOf(err)):
		t.rec.GiveUp = "it stays where it is: " + err.Error()
		return nil
	case err != nil:
		t.tryAgain(ctx, "migration", "coming from another node", err)
		return nil
	}
	if err := t.m.fault("taken over"); err != nil {
		return err
	}
	t.rec.Phase, t.rec.Arrived = store.Starting, true
	if err := t.save("taken over"); err != nil {
		t.rec.Phase, t.rec.Arrived = store.Waiting, false
		t.retry(ctx, "storing the task's state", err) // it is told again that it has the task
		return nil
	}
	t.succeeded()
	return nil
}

// certain are the kinds of problems that the other side, or this one before it has offered
// a place, ends a move with.
var certain = []problem.Kind{problem.Conflict, problem.Unsupported, problem.Invalid, problem.NotFound, problem.Denied}

// takeOver asks the node that has the task for it, and returns when it is this one's.
func (t *task) takeOver(ctx context.Context, d drivers.Driver, dt *drivers.Task) error {
	m, ok := drivers.As[drivers.Migrator](d, drivers.CapMigrate)
	if !ok {
		return problem.New(problem.Unsupported, t.def, "the driver %q moves no tasks while they run", d.Info().Name)
	}
	if t.rec.State.Migration == nil {
		t.rec.State.Migration = &berthv1.Migration{Phase: "preparing", StartTime: timestamppb.Now()}
		t.publish(false)
	}
	talk, err := t.m.cfg.TakeOver(ctx, t.alloc.id)
	if err != nil {
		return err
	}
	defer talk.Close()
	for {
		f, err := talk.Recv()
		if err != nil {
			return err
		}
		switch body := f.GetBody().(type) {
		case *berthv1.MoveFrame_Description:
			// It is there, and nobody sends it: now, and only now, this one may give up.
			if t.tries++; t.tries > moveTries {
				return problem.New(problem.Conflict, "", "it did not succeed %d times; at last: %s", moveTries, t.saidWhy)
			}
			offer, err := m.Receive(ctx, dt, &drivers.ReceiveRequest{Description: body.Description, Address: t.m.cfg.Node().GetAddress()})
			if err != nil {
				return err
			}
			if err := t.m.hookFault("received"); err != nil {
				return err
			}
			if err := talk.Send(&berthv1.MoveFrame{Body: &berthv1.MoveFrame_Offer{Offer: offer}}); err != nil {
				return err
			}
		case *berthv1.MoveFrame_Progress:
			now := body.Progress
			now.StartTime = t.rec.State.GetMigration().GetStartTime()
			t.rec.State.Migration = now
			t.publish(false)
		case *berthv1.MoveFrame_HandedOver:
			t.arrived = &arrival{time.Now(), body.HandedOver.GetDowntime()}
			return nil
		}
	}
}

// cameOver notes how a move went, when the task goes on here.
func (t *task) cameOver() {
	m := t.rec.State.GetMigration()
	if m == nil || m.GetFinishTime() != nil {
		return
	}
	done := &berthv1.Migration{
		Phase: "done", TotalBytes: m.GetTotalBytes(), SentBytes: m.GetTotalBytes(), StartTime: m.GetStartTime(), FinishTime: timestamppb.Now(),
	}
	words := "came from another node while it ran"
	if a := t.arrived; a != nil && a.still != nil {
		down := a.still.AsDuration() + time.Since(a.at)
		done.Downtime = durationpb.New(down)
		words += fmt.Sprintf(", and stood still for %s", down.Round(time.Millisecond))
	}
	t.arrived, t.rec.State.Migration = nil, done
	t.mu.Lock()
	t.outdated = true // it is as it was there, and its job may have changed since
	t.mu.Unlock()
	t.event("migration", words)
}
