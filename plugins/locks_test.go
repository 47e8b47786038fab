package plugins

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// slowDriver is a driver whose Start is slow to notice cancellation.
type slowDriver struct {
	drivers.Driver
	started, finish chan struct{}
	live            int // resources created by Start and not yet removed
}

func (d *slowDriver) Start(ctx context.Context, _ *drivers.Task) (*drivers.Handle, error) {
	close(d.started)
	<-d.finish
	d.live++
	return nil, ctx.Err()
}

func (d *slowDriver) Remove(context.Context, *drivers.Task, *drivers.Handle) error {
	d.live = 0
	return nil
}

// A Remove waits for a cancelled Start to finish, or that Start's resources would leak. A
// cancelled Start that arrives after the Remove does nothing.
func TestRemoveAfterCancelledStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowDriver{started: make(chan struct{}), finish: make(chan struct{})}
		s := NewServer(d)
		task := &berthv1.DriverTask{Id: "t"}
		left, cancel := context.WithCancel(t.Context())
		go func() { _, _ = s.StartTask(left, task) }()
		<-d.started
		cancel()

		removed := false
		go func() {
			if _, err := s.RemoveTask(t.Context(), &berthv1.TaskAndHandle{Task: task}); err != nil {
				t.Errorf("Remove: %v", err)
			}
			removed = true
		}()
		if _, err := s.RemoveTask(left, &berthv1.TaskAndHandle{Task: task}); err == nil {
			t.Error("a cancelled Remove was executed")
		}
		synctest.Wait()
		if removed {
			t.Error("Remove ran concurrently with Start")
		}
		// Another task's operations do not wait.
		if _, err := s.RemoveTask(t.Context(), &berthv1.TaskAndHandle{Task: &berthv1.DriverTask{Id: "other"}}); err != nil {
			t.Errorf("Remove of another task: %v", err)
		}
		close(d.finish)
		synctest.Wait()
		if !removed || d.live != 0 {
			t.Errorf("removed %v, left %d", removed, d.live)
		}
		// Closing started again would panic.
		if _, err := s.StartTask(left, task); err == nil || d.live != 0 {
			t.Errorf("a cancelled Start was executed: %v, %d resources left", err, d.live)
		}
	})
}

func TestTaskLocksDoNotLeak(t *testing.T) {
	ts := taskLocks{busy: map[string]chan struct{}{}}
	want := errors.New("no")
	if err := ts.do(t.Context(), "t", func() error { return want }); !errors.Is(err, want) || len(ts.busy) != 0 {
		t.Errorf("do = %v, %d locks remain", err, len(ts.busy))
	}
}
