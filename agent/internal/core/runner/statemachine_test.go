package runner

import (
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNextOp(t *testing.T) {
	now := time.Unix(1000, 0)
	later := now.Add(time.Second)
	for _, tc := range []struct {
		name string
		s    stepInput
		want op
	}{
		{"new", stepInput{rec: &store.Task{Phase: store.Waiting}}, opPrepare},
		{"waits before a restart", stepInput{rec: &store.Task{Phase: store.Waiting, NotBefore: later}}, opSleep},
		{"has waited", stepInput{rec: &store.Task{Phase: store.Waiting, NotBefore: now}}, opPrepare},
		{"stopped before it started", stepInput{rec: &store.Task{Phase: store.Waiting}, stop: true}, opRemove},
		{"stopped while it waits", stepInput{rec: &store.Task{Phase: store.Waiting, NotBefore: later}, stop: true}, opRemove},
		{"cannot be built", stepInput{rec: &store.Task{Phase: store.Waiting, GiveUp: "no"}}, opRemove},
		{"prepared", stepInput{rec: &store.Task{Phase: store.Starting}}, opStart},
		{"stopped between prepare and start", stepInput{rec: &store.Task{Phase: store.Starting}, stop: true}, opRemove},
		{"agent restarted", stepInput{rec: &store.Task{Phase: store.Running}}, opRecover},
		{"agent restarted, to be stopped", stepInput{rec: &store.Task{Phase: store.Running}, stop: true}, opRecover},
		{"runs", stepInput{rec: &store.Task{Phase: store.Running}, attached: true}, opWait},
		{"runs, its grant has changed", stepInput{rec: &store.Task{Phase: store.Running}, attached: true, outdated: true}, opUpdate},
		{"to be stopped", stepInput{rec: &store.Task{Phase: store.Running}, attached: true, stop: true, outdated: true}, opStop},
		{"stopped", stepInput{rec: &store.Task{Phase: store.Running}, attached: true, stop: true, stopped: true}, opWait},
		{"held by its group", stepInput{rec: &store.Task{Phase: store.Waiting}, hold: true}, opHold},
		{"held, and prepared before a crash", stepInput{rec: &store.Task{Phase: store.Starting}, hold: true}, opHold},
		{"held and stopped", stepInput{rec: &store.Task{Phase: store.Waiting}, hold: true, stop: true}, opRemove},
		{"runs though its group would hold it now", stepInput{rec: &store.Task{Phase: store.Running}, hold: true, attached: true}, opWait},
		{"to be stopped after its delay", stepInput{rec: &store.Task{Phase: store.Running}, attached: true, stop: true, stopAt: later}, opWait},
		{"its delay has passed", stepInput{rec: &store.Task{Phase: store.Running}, attached: true, stop: true, stopAt: now}, opStop},
		{"given up within its delay", stepInput{rec: &store.Task{Phase: store.Running, GiveUp: "why"}, attached: true, stop: true, stopAt: later}, opStop},
		{"to be restarted", stepInput{rec: &store.Task{Phase: store.Running, Restart: "why"}, attached: true}, opStop},
		{"unwell", stepInput{rec: &store.Task{Phase: store.Running, Unhealthy: "why"}, attached: true}, opStop},
		{"unhealthy within its delay", stepInput{rec: &store.Task{Phase: store.Running, Unhealthy: "why"}, attached: true, stop: true, stopAt: later}, opStop},
		{"to be given up", stepInput{rec: &store.Task{Phase: store.Running, GiveUp: "why"}, attached: true}, opStop},
		{"ended", stepInput{rec: &store.Task{Phase: store.Exited}}, opRemove},
		{"over", stepInput{rec: &store.Task{Phase: store.Dead}}, opIdle},
		{"over, stopped", stepInput{rec: &store.Task{Phase: store.Dead}, stop: true}, opIdle},
	} {
		tc.s.now = now
		if got := nextOp(tc.s); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}

// A task must wait exactly until its next operation is due. With an earlier deadline it would
// busy-loop and never notice its exit.
func TestNextDeadlineMatchesNextOp(t *testing.T) {
	now := time.Unix(1000, 0)
	times := []time.Time{{}, now.Add(-time.Second), now, now.Add(time.Second), now.Add(2 * time.Second)}
	waits := 0
	for flags := range 1 << 6 {
		for i := range len(times) * len(times) * len(times) {
			is := func(bit int) bool { return flags&(1<<bit) != 0 }
			s := stepInput{
				rec: &store.Task{Phase: store.Running}, attached: true, now: now,
				stop: is(0), stopped: is(1), outdated: is(2), changed: is(3), migrateOut: is(4), hold: is(5),
				stopAt: times[i%5], updateAt: times[i/5%5], renderAt: times[i/25],
			}
			if nextOp(s) != opWait {
				continue
			}
			waits++
			until := s.nextDeadline()
			for _, later := range append(times[3:], now.Add(time.Hour)) {
				then := s
				then.now = later
				if more := nextOp(then) != opWait; more != (!until.IsZero() && !later.Before(until)) {
					t.Fatalf("%+v waits until %v; at %v nextOp is %s", s, until, later, nextOp(then))
				}
			}
			if !until.IsZero() && !until.After(now) {
				t.Fatalf("%+v waits until %v, which has passed", s, until)
			}
		}
	}
	if waits == 0 {
		t.Fatal("no input had a deadline")
	}
}

func TestDecideRestart(t *testing.T) {
	now := time.Unix(10000, 0)
	ok, bad := &drivers.Exit{}, &drivers.Exit{Code: 1}
	service := restartPolicy{attempts: 2, interval: time.Minute, delay: time.Second, maxDelay: 10 * time.Second, onSuccess: true}
	batch := service
	batch.onSuccess = false
	delayed := service
	delayed.delayMode = true
	ago := func(d ...time.Duration) []time.Time {
		var all []time.Time
		for _, d := range d {
			all = append(all, now.Add(-d))
		}
		return all
	}
	for _, tc := range []struct {
		name string
		rec  *store.Task
		p    restartPolicy
		stop bool
		want restartDecision
	}{
		{"a service exits successfully", &store.Task{Exit: ok}, service, false, restartDecision{restart: true, counts: true, at: now.Add(time.Second)}},
		{"a service fails", &store.Task{Exit: bad}, service, false, restartDecision{restart: true, counts: true, at: now.Add(time.Second)}},
		{"the delay doubles", &store.Task{Exit: bad, Restarts: ago(5 * time.Second)}, service, false, restartDecision{restart: true, counts: true, at: now.Add(2 * time.Second)}},
		{"attempts exhausted", &store.Task{Exit: bad, Restarts: ago(9*time.Second, 5*time.Second)}, service, false, restartDecision{failed: true, reason: "restart attempts are exhausted"}},
		{"old ones do not count", &store.Task{Exit: bad, Restarts: ago(2*time.Minute, 5*time.Second)}, service, false, restartDecision{restart: true, counts: true, at: now.Add(2 * time.Second)}},
		{"attempts exhausted, mode delay", &store.Task{Exit: bad, Restarts: ago(9*time.Second, 5*time.Second)}, delayed, false,
			restartDecision{restart: true, counts: true, at: now.Add(51 * time.Second), reason: "restart attempts are exhausted for this interval"}},
		{"a batch task succeeds", &store.Task{Exit: ok}, batch, false, restartDecision{}},
		{"a batch task fails", &store.Task{Exit: bad}, batch, false, restartDecision{restart: true, counts: true, at: now.Add(time.Second)}},
		{"stopped", &store.Task{Exit: &drivers.Exit{Signal: 15}}, service, true, restartDecision{}},
		{"given up", &store.Task{GiveUp: "bad config"}, service, false, restartDecision{failed: true, reason: "bad config"}},
		{"given up and stopped", &store.Task{GiveUp: "bad config"}, service, true, restartDecision{failed: true, reason: "bad config"}},
		{"restart ordered", &store.Task{Exit: ok, Restart: "requested by a user", Restarts: ago(1, 2, 3)}, batch, false, restartDecision{restart: true, at: now, reason: "requested by a user"}},
		{"unhealthy, and exited successfully", &store.Task{Exit: ok, Unhealthy: "check"}, batch, false, restartDecision{restart: true, counts: true, at: now.Add(time.Second)}},
		{"unhealthy, attempts exhausted", &store.Task{Exit: ok, Unhealthy: "check", Restarts: ago(9*time.Second, 5*time.Second)}, batch, false,
			restartDecision{failed: true, reason: "restart attempts are exhausted"}},
		{"unhealthy and stopped", &store.Task{Exit: ok, Unhealthy: "check"}, service, true, restartDecision{}},
		{"the clock went back", &store.Task{Exit: bad, Restarts: []time.Time{now.Add(time.Hour), now.Add(2 * time.Hour)}}, service, false,
			restartDecision{failed: true, reason: "restart attempts are exhausted"}},
	} {
		if got := decideRestart(tc.rec, tc.p, tc.stop, now); got != tc.want {
			t.Errorf("%s:\n got %+v\nwant %+v", tc.name, got, tc.want)
		}
	}
}

func TestRestartDelayIsBounded(t *testing.T) {
	p := restartPolicy{delay: time.Second, maxDelay: time.Minute}
	for n, want := range []int{1, 2, 4, 8, 16, 32, 60, 60} {
		if got := restartDelay(p, n); got != time.Duration(want)*time.Second {
			t.Errorf("wait before restart %d: %s, want %ds", n, got, want)
		}
	}
	if got := restartDelay(p, 1000000); got != time.Minute {
		t.Errorf("after a million: %s", got)
	}
}

func TestRestartAfterSuccessByRole(t *testing.T) {
	for _, tc := range []struct {
		hook    string
		sidecar bool
		service bool // in a service job
		batch   bool
	}{
		{"", false, true, false}, {"prestart", false, false, false}, {"poststart", false, false, false}, {"poststop", false, false, false},
		{"prestart", true, true, true}, {"poststart", true, true, true},
	} {
		task := &berthv1.Task{}
		if tc.hook != "" {
			task.Lifecycle = &berthv1.Lifecycle{Hook: tc.hook, Sidecar: tc.sidecar}
		}
		for kind, want := range map[berthv1.Job_Type]bool{
			berthv1.Job_service: tc.service, berthv1.Job_system: tc.service, berthv1.Job_batch: tc.batch, berthv1.Job_sysbatch: tc.batch,
		} {
			if got := restartPolicyFor(&berthv1.Job{Type: kind}, &berthv1.Group{}, task).onSuccess; got != want {
				t.Errorf("%s, %q, sidecar %v: %v", kind, tc.hook, tc.sidecar, got)
			}
		}
	}
}
