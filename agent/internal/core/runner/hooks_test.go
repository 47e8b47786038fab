package runner

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hookLog records the calls of fakeHooks, and makes chosen calls fail.
type hookLog struct {
	mu     sync.Mutex
	calls  []string
	errors sync.Map // call, such as "setup:a", to error
}

func (l *hookLog) record(call string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, call)
	v, _ := l.errors.Load(call)
	err, _ := v.(error)
	return err
}

func (l *hookLog) take() string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	calls := strings.Join(l.calls, " ")
	l.calls = nil
	return calls
}

type fakeHook struct {
	name string
	log  *hookLog
}

func (h fakeHook) Name() string { return h.name }

func (h fakeHook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	return hook.Result{
		Env: map[string]string{"HOOKS": t.Resolved.Env["HOOKS"] + h.name}, Mounts: []drivers.Mount{{Source: h.name}},
	}, h.log.record("setup:" + h.name)
}

func (h fakeHook) Recover(context.Context, *hook.Task) error {
	return h.log.record("recover:" + h.name)
}

func (h fakeHook) Teardown(context.Context, *hook.Alloc) error {
	return h.log.record("teardown:" + h.name)
}

func startWithHooks(t *testing.T) (*node, *hookLog) {
	n, log := newNode(t), &hookLog{}
	n.hooks = []hook.Hook{fakeHook{"a", log}, fakeHook{"b", log}}
	n.start()
	return n, log
}

func TestHookLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, log := startWithHooks(t)
		defer n.end()
		job := jobOf(berthv1.Job_batch, map[string]map[string]any{"long": {"run_for": "1h"}, "short": {"run_for": "1s"}})
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		if calls := log.take(); strings.Count(calls, "setup") != 4 || strings.Contains(calls, "teardown") {
			t.Errorf("with one task left: %s", calls)
		}

		n.restart()
		if calls := log.take(); calls != "recover:a recover:b" {
			t.Errorf("after an agent restart: %s", calls)
		}
		if task := n.driver.task("a1/long"); task.Env["HOOKS"] != "ab" || len(task.Mounts) != 2 {
			t.Errorf("the results were not restored: %+v", task)
		}

		// The allocation holds its grants until teardown succeeds, also across a restart.
		log.errors.Store("teardown:b", errors.New("busy"))
		time.Sleep(time.Hour)
		n.want("a1", berthv1.Alloc_running)
		n.end()
		log.take()
		log.errors.Clear()
		n.start()
		n.want("a1", berthv1.Alloc_complete)
		if calls := log.take(); calls != "teardown:b teardown:a" {
			t.Errorf("after the last task: %s", calls)
		}
	})
}

func TestHookErrors(t *testing.T) {
	for name, c := range map[string]struct {
		err      error
		status   berthv1.Alloc_Status
		restarts uint32
	}{
		"permanent": {problem.New(problem.Invalid, "", "cause"), berthv1.Alloc_failed, 0},
		"retryable": {errors.New("cause"), berthv1.Alloc_failed, 3},
		"transient": {hook.Transient(errors.New("cause")), berthv1.Alloc_pending, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, log := startWithHooks(t)
				defer n.end()
				log.errors.Store("setup:b", c.err)
				job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {}})
				job.Groups[0].Restart = restart(3, time.Second, "fail")
				n.assign(complete(1, job, allocOf(job, "a1")))
				time.Sleep(time.Minute)
				u := n.want("a1", c.status)
				if u.GetTasks()[0].GetRestarts() != c.restarts || !strings.Contains(u.GetStatusReason(), "b: cause") {
					t.Errorf("report: %v", u)
				}
				if c.status == berthv1.Alloc_pending {
					log.errors.Clear()
					time.Sleep(time.Minute)
					n.want("a1", berthv1.Alloc_running)
				} else if calls := log.take(); !strings.HasSuffix(calls, "teardown:b teardown:a") {
					t.Errorf("calls: %s", calls)
				}
			})
		})
	}
}

// A hook that waits for a change in progress has not failed.
func TestWaitingHook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, log := startWithHooks(t)
		defer n.end()
		log.errors.Store("setup:b", hook.Waiting(errors.New("cause")))
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {}})
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		if u := n.want("a1", berthv1.Alloc_pending); u.GetTasks()[0].WaitReason() != "b: cause" || u.GetStatusReason() != "" {
			t.Errorf("report: %v", u)
		}
		log.errors.Clear()
		time.Sleep(time.Minute)
		n.want("a1", berthv1.Alloc_running)
	})
}
