package mock

import (
	"bytes"
	"context"
	"image"
	"image/color"
	"image/png"
	"io"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/attach"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxScrollback limits the retained console output, in bytes.
const maxScrollback = 64 << 10

// vm is a task's VM state, guarded by its host's mu.
type vm struct {
	state     string // as Condition.State
	frozen    bool
	console   []byte // recent output
	viewers   map[*attach.Viewer]bool
	snapshots []*drivers.Snapshot
	marks     map[string]int // offsets in the console output, by the marks of copies
	// conditions holds every condition since the start. changed is closed when one is added.
	conditions []drivers.Condition
	changed    chan struct{}
}

func newVM(text string) vm {
	return vm{state: "running", console: []byte(text), viewers: map[*attach.Viewer]bool{}, changed: make(chan struct{})}
}

func (m *vm) conditionLocked(event string) drivers.Condition {
	return drivers.Condition{
		State: m.state, Ready: true, Event: event,
		Hostname: "mock", OS: "Mock OS 1", Addresses: []string{"192.0.2.1"},
	}
}

// setStateLocked changes the state and notifies observers. event may be empty.
func (m *vm) setStateLocked(state, event string) {
	if m.state != berthv1.ConditionStopped { // a revert or a restore does not start a stopped VM
		m.state = state
	}
	m.conditions = append(m.conditions, m.conditionLocked(event))
	close(m.changed)
	m.changed = make(chan struct{})
}

// printLocked writes to the console and its viewers.
func (m *vm) printLocked(b []byte) {
	m.console = append(m.console, b...)
	if lost := len(m.console) - maxScrollback; lost > 0 {
		m.console, m.marks = m.console[lost:], nil
	}
	for v := range m.viewers {
		v.Add(b)
	}
}

// Attach implements drivers.Attacher. The console echoes its input. The display sends the RFB
// version line and then echoes too.
func (d *Driver) Attach(ctx context.Context, id string, channel drivers.Capability, rw io.ReadWriter) error {
	d.count("Attach")
	t, err := d.runningTask(id)
	if err != nil {
		return err
	}
	v := attach.NewViewer()
	onInput := v.Add // the display echoes only to this viewer
	switch channel {
	case drivers.CapConsole:
		t.host.mu.Lock()
		v.Add(t.console)
		t.viewers[v] = true
		t.host.mu.Unlock()
		defer func() {
			t.host.mu.Lock()
			defer t.host.mu.Unlock()
			delete(t.viewers, v)
		}()
		onInput = func(b []byte) {
			t.host.mu.Lock()
			defer t.host.mu.Unlock()
			t.printLocked(b)
		}
	case drivers.CapVNC:
		v.Add([]byte("RFB 003.008\n"))
	default:
		return problem.New(problem.Invalid, "channel", "the mock driver has no channel %q", channel)
	}
	return v.Serve(ctx, rw, onInput, t.exited, nil)
}

// Control implements drivers.Controller.
func (d *Driver) Control(_ context.Context, id string, action drivers.Action) error {
	d.count("Control")
	t, err := d.runningTask(id)
	if err != nil {
		return err
	}
	t.host.mu.Lock()
	defer t.host.mu.Unlock()
	return t.controlLocked(action)
}

func (t *task) controlLocked(action drivers.Action) error {
	conflict := func() error {
		return problem.New(problem.Conflict, "action", "cannot %s a VM that is %s", action, t.state)
	}
	if t.state == berthv1.ConditionStopped {
		return conflict()
	}
	switch action {
	case drivers.ActionPause:
		if t.state == "suspended" {
			return conflict()
		}
		t.setStateLocked("paused", "")
	case drivers.ActionResume:
		t.setStateLocked("running", "")
	case drivers.ActionSuspend:
		t.setStateLocked("suspended", "")
	case drivers.ActionReset, drivers.ActionNMI, drivers.ActionPowerdown, drivers.ActionFreeze, drivers.ActionThaw:
		if t.state != "running" {
			return conflict()
		}
		t.actLocked(action)
	default:
		return problem.New(problem.Invalid, "action", "the mock driver has no action %q", action)
	}
	return nil
}

// actLocked performs an action that needs a running VM.
func (t *task) actLocked(action drivers.Action) {
	switch action {
	case drivers.ActionFreeze, drivers.ActionThaw:
		t.frozen = action == drivers.ActionFreeze
	case drivers.ActionPowerdown:
		if !t.config.GetIgnoreSignal() {
			t.exitLocked(drivers.Exit{})
		}
	default:
		t.printLocked([]byte(string(action) + "\n"))
		t.setStateLocked(t.state, string(action))
	}
}

// Screenshot implements drivers.Screenshotter with a small blue image.
func (d *Driver) Screenshot(_ context.Context, id string) ([]byte, error) {
	if _, err := d.runningTask(id); err != nil {
		return nil, err
	}
	img := image.NewRGBA(image.Rect(0, 0, 64, 48))
	for i := range img.Bounds().Dx() * img.Bounds().Dy() {
		img.Set(i%64, i/64, color.RGBA{B: 160, A: 255})
	}
	var b bytes.Buffer
	if err := png.Encode(&b, img); err != nil {
		return nil, problem.New(problem.Internal, "", "%w", err)
	}
	return b.Bytes(), nil
}

// Snapshot implements drivers.Snapshotter.
func (d *Driver) Snapshot(_ context.Context, id string, req *drivers.SnapshotRequest) (*drivers.Snapshot, error) {
	d.count("Snapshot")
	t, err := d.runningTask(id)
	if err != nil {
		return nil, err
	}
	if req.Name == "" {
		return nil, problem.New(problem.Invalid, "name", "is missing")
	}
	t.host.mu.Lock()
	defer t.host.mu.Unlock()
	if t.snapshotIndexLocked(req.Name) >= 0 {
		return nil, problem.New(problem.Conflict, "name", "snapshot %q already exists", req.Name)
	}
	s := &drivers.Snapshot{
		Name: req.Name, Description: req.Description, At: time.Now(),
		Memory: req.Memory, Consistent: req.Consistent, Bytes: 1 << 20,
	}
	t.snapshots = append(t.snapshots, s)
	snapshot := *s
	return &snapshot, nil
}

func (m *vm) snapshotIndexLocked(name string) int {
	return slices.IndexFunc(m.snapshots, func(s *drivers.Snapshot) bool { return s.Name == name })
}

// Snapshots implements drivers.Snapshotter.
func (d *Driver) Snapshots(_ context.Context, id string) ([]*drivers.Snapshot, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	t.host.mu.Lock()
	defer t.host.mu.Unlock()
	all := make([]*drivers.Snapshot, 0, len(t.snapshots))
	for _, s := range t.snapshots {
		snapshot := *s
		all = append(all, &snapshot)
	}
	return all, nil
}

// Revert implements drivers.Snapshotter.
func (d *Driver) Revert(_ context.Context, id, name string) error {
	d.count("Revert")
	return d.withSnapshot(id, name, func(t *task, _ int) { t.setStateLocked("running", "reverted to "+name) })
}

// DeleteSnapshot implements drivers.Snapshotter.
func (d *Driver) DeleteSnapshot(_ context.Context, id, name string) error {
	return d.withSnapshot(id, name, func(t *task, i int) { t.snapshots = slices.Delete(t.snapshots, i, i+1) })
}

func (d *Driver) withSnapshot(id, name string, do func(*task, int)) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	t.host.mu.Lock()
	defer t.host.mu.Unlock()
	i := t.snapshotIndexLocked(name)
	if i < 0 {
		return problem.New(problem.NotFound, "name", "the task has no snapshot %q", name)
	}
	do(t, i)
	return nil
}

// Observe implements drivers.Observer.
func (d *Driver) Observe(ctx context.Context, id string, notify func(drivers.Condition)) error {
	t, err := d.runningTask(id)
	if err != nil {
		return err
	}
	t.host.mu.Lock()
	next := len(t.conditions)
	current := t.conditionLocked("")
	t.host.mu.Unlock()
	notify(current)
	for {
		t.host.mu.Lock()
		updates, changed := t.conditions[next:], t.changed
		next = len(t.conditions)
		t.host.mu.Unlock()
		for _, c := range updates {
			notify(c)
		}
		select {
		case <-changed:
		case <-t.exited:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// runningTask returns a task that has not exited.
func (d *Driver) runningTask(id string) (*task, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	select {
	case <-t.exited:
		return nil, problem.New(problem.NotFound, "task", "task %q has exited", id)
	default:
		return t, nil
	}
}
