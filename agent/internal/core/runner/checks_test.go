package runner

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/core/health"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// webJob is a service with one task, a port and a check "http" every second.
func webJob() *berthv1.Job {
	job := jobOf(berthv1.Job_service, map[string]map[string]any{"web": {}})
	g := job.Groups[0]
	g.Restart = restart(2, time.Second, "fail")
	g.Services = []*berthv1.Service{{
		Name: "web", Port: "http", Tags: []string{"front", "${node.name}"}, CanaryTags: []string{"canary"},
		Meta:   map[string]string{"zone": "${meta.zone}", "alloc": "${BERTH_ALLOC_ID}", "bad": "${nothing}"},
		Checks: []*berthv1.Check{{Name: "http", Interval: durationpb.New(time.Second), FailureThreshold: 2}},
	}}
	return job
}

func webAlloc(job *berthv1.Job, id string) *berthv1.Alloc {
	a := allocOf(job, id)
	a.Assignment = &berthv1.Assignment{Ports: []*berthv1.PortGrant{{Name: "http", Port: 20001, To: 80}}}
	return a
}

// web returns the report's only service.
func web(t *testing.T, u *berthv1.AllocStatusUpdate) *berthv1.ServiceInstance {
	t.Helper()
	if len(u.GetServices()) != 1 || !u.GetHasServices() {
		t.Fatalf("services %v", u)
	}
	return u.GetServices()[0]
}

func (n *node) fail(check, text string) { n.probes.Store(check, health.Outcome{Output: text}) }
func (n *node) pass(check string)       { n.probes.Delete(check) }

// stopAlloc orders an allocation to stop.
func (n *node) stopAlloc(rev uint64, job *berthv1.Job, a *berthv1.Alloc, reason string) {
	n.t.Helper()
	a = a.ShallowCopy()
	a.Desired, a.DesiredReason = berthv1.Alloc_stop, reason
	n.assign(complete(rev, job, a))
}

func TestServiceFollowsItsChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.fail("http", "connection refused")
		n.start()
		defer n.end()
		job := webJob()
		a := webAlloc(job, "a1")
		n.assign(complete(1, job, a))
		i := web(t, n.want("a1", berthv1.Alloc_running))
		want := &berthv1.ServiceInstance{
			Service: "web", Address: "10.0.0.1", Port: 20001, Tags: []string{"front", "n1"},
			Meta:   map[string]string{"zone": "z1", "alloc": "a1", "bad": "${nothing}"},
			Reason: "check http has not passed yet", Checks: []*berthv1.CheckState{{Service: "web", Check: "http"}},
		}
		if !proto.Equal(i, want) {
			t.Errorf("%v, want %v", i, want)
		}
		time.Sleep(5 * time.Second)
		i = web(t, n.status("a1"))
		if i.GetReady() || i.GetReason() != "check http: connection refused" || i.GetChecks()[0].GetStatus() != berthv1.CheckState_failing {
			t.Errorf("failing check: %v", i)
		}
		n.pass("http")
		began := time.Now()
		time.Sleep(3 * time.Second)
		i = web(t, n.status("a1"))
		if c := i.GetChecks()[0]; !i.GetReady() || i.GetReason() != "" || c.GetStatus() != berthv1.CheckState_passing || c.GetOutput() != "fine" || c.GetSince() == nil {
			t.Errorf("passing check: %v", i)
		}
		if all := n.reports.since(began); len(all) != 1 || !all[0].urgent {
			t.Errorf("%d reports for one change: %v", len(all), all)
		}
		// A stop order takes the instance out of traffic immediately. It is deregistered on exit.
		began = time.Now()
		n.stopAlloc(2, job, a, "scaled down")
		u := n.want("a1", berthv1.Alloc_complete)
		if len(u.GetServices()) != 0 || !u.GetHasServices() {
			t.Errorf("a terminated allocation has services %v", u)
		}
		first := n.reports.since(began)[0]
		if i := web(t, first.AllocStatusUpdate); i.GetReady() || i.GetReason() != "stopping: scaled down" || !first.urgent || first.GetTasks()[0].GetPhase() != berthv1.TaskState_started {
			t.Errorf("first report = %v", first)
		}
	})
}

func TestScaledServiceWithoutCheckWaitsForItsPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.fail("(port)", "connection refused")
		n.start()
		defer func() { n.end() }()
		job := webJob()
		job.Groups[0].Services[0].Checks, job.Groups[0].Scaling = nil, &berthv1.Scaling{Max: 3}
		if startsForRequests(job.Groups[0]) {
			t.Error("a group with only bounds gets a port check")
		}
		job.Groups[0].Scaling.Targets = []*berthv1.ScalingTarget{{Metric: berthv1.MetricRequests}}
		n.assign(complete(1, job, webAlloc(job, "a1")))
		want := func(reason string) {
			t.Helper()
			time.Sleep(3 * time.Second)
			if i := web(t, n.status("a1")); i.GetReady() != (reason == "") || i.GetReason() != reason {
				t.Fatalf("got %v, want the reason %q", i, reason)
			}
		}
		want("check (port): connection refused")
		n.restart()
		want("check (port): connection refused")
		n.pass("(port)")
		want("")
		n.fail("(port)", "connection refused") // the port is not probed again
		time.Sleep(time.Hour)
		want("")
		n.restart()
		want("")
	})
}

func TestRoutedServiceWithoutCheckWaitsForItsPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.fail("(port)", "connection refused")
		n.start()
		defer func() { n.end() }()
		job := webJob()
		job.Groups[0].Services[0].Checks = nil
		alloc := webAlloc(job, "a1")
		route := func(namespace string) {
			n.m.SetRouted(&berthv1.RoutedServices{Hashes: []uint64{berthv1.ServiceHash(namespace, "web")}})
		}
		want := func(after time.Duration, ready bool) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if i := web(t, n.status("a1")); i.GetReady() != ready {
				t.Fatalf("got %v, want ready = %t", i, ready)
			}
		}
		route(alloc.GetNamespace())
		n.assign(complete(1, job, alloc))
		want(0, false)
		want(3*time.Second, false)
		n.restart() // no server has sent the list yet
		want(3*time.Second, false)
		route("other")
		want(3*time.Second, true)
		route(alloc.GetNamespace())
		want(3*time.Second, false)
		route("other")
		want(3*time.Second, true)

		n.pass("(port)") // a new route does not interrupt a working instance
		route(alloc.GetNamespace())
		for range 300 {
			want(10*time.Millisecond, true)
		}
	})
}

func TestGroupShutdownDelay(t *testing.T) {
	for _, crash := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(t)
			n.start()
			defer func() { n.end() }()
			job := webJob()
			job.Groups[0].ShutdownDelay = durationpb.New(5 * time.Second)
			a := webAlloc(job, "a1")
			n.assign(complete(1, job, a))
			time.Sleep(2 * time.Second)
			if i := web(t, n.want("a1", berthv1.Alloc_running)); !i.GetReady() {
				t.Fatalf("%v", i)
			}
			stopped := time.Now()
			n.stopAlloc(2, job, a, "x")
			if i := web(t, n.want("a1", berthv1.Alloc_running)); i.GetReady() {
				t.Errorf("still ready: %v", i)
			}
			if crash {
				n.restart()
			}
			time.Sleep(5*time.Second - time.Millisecond)
			if i := web(t, n.want("a1", berthv1.Alloc_running)); i.GetReady() {
				t.Errorf("ready again: %v", i)
			}
			time.Sleep(2 * time.Millisecond)
			n.want("a1", berthv1.Alloc_complete)
			if d := time.Since(stopped); d > 6*time.Second {
				t.Errorf("it took %s", d)
			}
		})
	}
}

func TestNoShutdownDelayBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].ShutdownDelay = durationpb.New(time.Hour)
		job.Groups[0].Tasks[0].Config = mustStruct(map[string]any{"prepare_delay": "1h"})
		a := webAlloc(job, "a1")
		n.assign(complete(1, job, a))
		n.want("a1", berthv1.Alloc_pending)
		n.stopAlloc(2, job, a, "x")
		n.want("a1", berthv1.Alloc_complete)
	})
}

// The servers withhold traffic from a canary, so the agent reports its actual readiness.
func TestCanaryHasItsTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		a := webAlloc(job, "a1")
		a.Canary = true
		n.assign(complete(1, job, a))
		time.Sleep(2 * time.Second)
		i := web(t, n.want("a1", berthv1.Alloc_running))
		if !i.GetReady() || !i.GetCanary() || fmt.Sprint(i.GetTags()) != "[canary]" {
			t.Errorf("%v", i)
		}
		a = a.ShallowCopy()
		a.Canary = false
		n.assign(complete(2, job, a))
		i = web(t, n.status("a1"))
		if !i.GetReady() || i.GetCanary() || fmt.Sprint(i.GetTags()) != "[front n1]" {
			t.Errorf("promoted: %v", i)
		}
	})
}

// A flapping check causes at most one report per second. A check whose message alone changes
// causes one every 30 s.
func TestFlappingIsReportedSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		c := job.Groups[0].Services[0].Checks[0]
		c.Interval, c.FailureThreshold = durationpb.New(100*time.Millisecond), 1
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(2 * time.Second)
		began := time.Now()
		for i := range 100 {
			if i%2 == 0 {
				n.fail("http", "no")
			} else {
				n.pass("http")
			}
			time.Sleep(200 * time.Millisecond)
		}
		all := n.reports.since(began)
		if len(all) < 10 || len(all) > 21 {
			t.Errorf("%d reports in 20 s", len(all))
		}
		for i := range all[1:] {
			if d := all[i+1].at.Sub(all[i].at); d < time.Second {
				t.Errorf("two reports within %s", d)
			}
		}
		n.fail("http", "no")
		time.Sleep(2 * time.Second)
		began = time.Now()
		for i := range 120 {
			n.fail("http", fmt.Sprint("no ", i))
			time.Sleep(time.Second)
		}
		if all := n.reports.since(began); len(all) < 3 || len(all) > 5 {
			t.Errorf("%d reports in 2 min for output changes", len(all))
		}
	})
}

func TestLivenessRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Services[0].Checks[0].On = "liveness"
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(5 * time.Second)
		if i := web(t, n.want("a1", berthv1.Alloc_running)); !i.GetReady() {
			t.Fatalf("%v", i)
		}
		n.fail("http", "status 500")
		time.Sleep(3 * time.Second)
		n.pass("http")
		time.Sleep(3 * time.Second)
		u := n.want("a1", berthv1.Alloc_running)
		if got := u.GetTasks()[0].GetRestarts(); got != 1 {
			t.Errorf("%d restarts", got)
		}
		if i := web(t, u); !i.GetReady() {
			t.Errorf("%v", i)
		}
		done := ""
		for _, e := range u.GetTasks()[0].GetEvents() {
			if e.GetType() == "unhealthy" {
				done = e.GetMessage()
			}
		}
		if done != "check http of service web fails: status 500" {
			t.Errorf("reason = %q", done)
		}
		n.fail("http", "status 500")
		time.Sleep(time.Minute)
		u = n.want("a1", berthv1.Alloc_failed)
		want := `task "web" failed: check http of service web fails: status 500; terminated by SIGTERM; restart attempts are exhausted`
		if u.GetTasks()[0].GetRestarts() != 2 || u.GetStatusReason() != want {
			t.Errorf("%d restarts, %q, want %q", u.GetTasks()[0].GetRestarts(), u.GetStatusReason(), want)
		}
	})
}

func TestScriptChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Tasks = append(job.Groups[0].Tasks, &berthv1.Task{Name: "other", Driver: "bare"})
		script := func(task string, command ...string) *berthv1.Check {
			return &berthv1.Check{Name: "c", Type: "script", Task: task, Command: command, Interval: durationpb.New(time.Second), Timeout: durationpb.New(time.Second)}
		}
		for name, c := range map[string]*berthv1.Check{
			"good": script("web", "echo", "hello"), "bad": script("web", "exit", "3"), "slow": script("web", "sleep", "1h"),
			"whose": script("", "exit", "0"), "unknown": script("nobody", "exit", "0"), "bare": script("other", "exit", "0"),
		} {
			job.Groups[0].Services = append(job.Groups[0].Services, &berthv1.Service{Name: name, Checks: []*berthv1.Check{c}})
		}
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(10 * time.Second)
		for _, i := range n.want("a1", berthv1.Alloc_running).GetServices() {
			want := map[string]string{
				"web": "", "good": "", "bad": "check c: exit code 3", "slow": "check c: timed out after 1s",
				"whose":   "check c: the group has 2 main tasks, so the script check must specify its task",
				"bare":    `check c: cannot run: the driver "bare" cannot run commands in a task`,
				"unknown": "check c has not passed yet", // its task never runs
			}[i.GetService()]
			if i.GetReason() != want {
				t.Errorf("%s: %q, want %q", i.GetService(), i.GetReason(), want)
			}
		}
	})
}

func TestHealthIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer func() { n.end() }()
		job := webJob()
		job.Update = &berthv1.UpdateStrategy{MinHealthyTime: durationpb.New(10 * time.Second), HealthyDeadline: durationpb.New(time.Minute)}
		a := webAlloc(job, "a1")
		n.assign(complete(1, job, a))
		time.Sleep(9 * time.Second)
		if u := n.want("a1", berthv1.Alloc_running); u.GetHealth() != berthv1.Alloc_undecided {
			t.Errorf("too early: %v", u)
		}
		time.Sleep(3 * time.Second)
		u := n.status("a1")
		if u.GetHealth() != berthv1.Alloc_healthy || u.GetHealthVersion() != 1 || u.GetHealthTime() == nil {
			t.Fatalf("%v", u)
		}
		at := u.GetHealthTime().AsTime()
		// The health result is final, even across an agent restart.
		n.fail("http", "no")
		n.restart()
		time.Sleep(2 * time.Minute)
		if u := n.status("a1"); u.GetHealth() != berthv1.Alloc_healthy || !u.GetHealthTime().AsTime().Equal(at) {
			t.Errorf("%v", u)
		}
		// An in-place update to a newer version is evaluated separately.
		newer := proto.CloneOf(job)
		newer.Version, newer.Groups[0].Count = 2, proto.Uint32(7)
		b := webAlloc(newer, "a1")
		b.Health, b.HealthTime = u.GetHealth(), u.GetHealthTime() // the servers keep it
		n.assign(&berthv1.Assignments{AppliesTo: 1, ResultsIn: 2, Jobs: []*berthv1.Job{newer}, Allocs: []*berthv1.Alloc{b}})
		n.restart()
		time.Sleep(2 * time.Minute)
		if u := n.status("a1"); u.GetHealth() != berthv1.Alloc_healthy || u.GetHealthVersion() != 2 || !u.GetHealthTime().AsTime().Equal(at) {
			t.Errorf("equivalent version: %v", u)
		}
		newer = proto.CloneOf(newer)
		newer.Version, newer.Groups[0].Services[0].Checks[0].Path = 3, "/new"
		n.assign(&berthv1.Assignments{AppliesTo: 2, ResultsIn: 3, Jobs: []*berthv1.Job{newer}, Allocs: []*berthv1.Alloc{webAlloc(newer, "a1")}})
		if u := n.status("a1"); u.GetHealth() != berthv1.Alloc_undecided {
			t.Errorf("the new version has the old version's health: %v", u)
		}
		time.Sleep(61 * time.Second)
		if u := n.status("a1"); u.GetHealth() != berthv1.Alloc_unhealthy || u.GetHealthVersion() != 3 {
			t.Errorf("%v", u)
		}
		// A retry of the same spec finds that the instance has recovered.
		n.pass("http")
		newer = proto.CloneOf(newer)
		newer.Version = 4
		b = webAlloc(newer, "a1")
		b.Health = berthv1.Alloc_unhealthy
		n.assign(&berthv1.Assignments{AppliesTo: 3, ResultsIn: 4, Jobs: []*berthv1.Job{newer}, Allocs: []*berthv1.Alloc{b}})
		time.Sleep(time.Minute)
		if u := n.status("a1"); u.GetHealth() != berthv1.Alloc_healthy || u.GetHealthVersion() != 4 {
			t.Errorf("after a retry: %v", u)
		}
	})
}

func TestTaskHealth(t *testing.T) {
	for _, tc := range []struct {
		name   string
		update *berthv1.UpdateStrategy
		config map[string]any
		check  bool // passes
		want   berthv1.Alloc_Health
	}{
		{"checks fail", &berthv1.UpdateStrategy{Health: "checks"}, nil, false, berthv1.Alloc_unhealthy},
		{"checks fail, tasks count", &berthv1.UpdateStrategy{Health: "tasks"}, nil, false, berthv1.Alloc_healthy},
		{"it fails", &berthv1.UpdateStrategy{}, map[string]any{"run_for": "1s", "exit_code": 1.0}, true, berthv1.Alloc_unhealthy},
		{"keeps restarting", &berthv1.UpdateStrategy{}, map[string]any{"run_for": "8s"}, true, berthv1.Alloc_unhealthy},
		{"manual health", &berthv1.UpdateStrategy{Health: "manual"}, nil, true, berthv1.Alloc_undecided},
		{"no update strategy", nil, nil, true, berthv1.Alloc_undecided},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				if !tc.check {
					n.fail("http", "no")
				}
				job := webJob()
				job.Groups[0].Update, job.Groups[0].Tasks[0].Config = tc.update, mustStruct(tc.config)
				if tc.update != nil {
					tc.update.HealthyDeadline = durationpb.New(30 * time.Second)
				}
				n.assign(complete(1, job, webAlloc(job, "a1")))
				time.Sleep(45 * time.Second)
				if u := n.status("a1"); u.GetHealth() != tc.want {
					t.Errorf("%v, want %v", u, tc.want)
				}
			})
		})
	}
}

// A ready instance stays ready across an agent restart, and a check that starts to fail meanwhile
// is detected.
func TestAgentRestartKeepsTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer func() { n.end() }()
		job := webJob()
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(3 * time.Second)
		began := time.Now()
		n.restart()
		time.Sleep(10 * time.Second)
		for _, u := range n.reports.since(began) {
			if i := web(t, u.AllocStatusUpdate); !i.GetReady() {
				t.Errorf("not ready: %v", i)
			}
		}
		n.fail("http", "no")
		n.restart()
		time.Sleep(10 * time.Second)
		if i := web(t, n.status("a1")); i.GetReady() {
			t.Errorf("%v", i)
		}
		// After a reboot the task is a new process, so its check must pass again.
		n.pass("http")
		time.Sleep(5 * time.Second)
		n.end()
		n.host.Reboot()
		n.rebooted = true
		n.fail("http", "starting")
		began = time.Now()
		n.load()
		n.m.allocs["a1"].resendStatus(nil) // the servers may ask before the driver has found the task missing
		n.run()
		time.Sleep(500 * time.Millisecond)
		for _, u := range n.reports.since(began) {
			if i := web(t, u.AllocStatusUpdate); i.GetReady() {
				t.Errorf("ready after the reboot: %v", i)
			}
		}
		if i := web(t, n.want("a1", berthv1.Alloc_running)); i.GetReady() || !strings.HasPrefix(i.GetReason(), "check http") {
			t.Errorf("%v", i)
		}
	})
}

// A check whose probe changes must pass again. A check whose interval changes keeps its state.
func TestChecksChangeInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		n.assign(complete(1, job, webAlloc(job, "a1")))
		time.Sleep(3 * time.Second)
		change := func(version uint64, change func(*berthv1.Group)) []reported {
			t.Helper()
			began := time.Now()
			job = proto.CloneOf(job)
			job.Version = version
			change(job.Groups[0])
			n.assign(&berthv1.Assignments{AppliesTo: version - 1, ResultsIn: version, Jobs: []*berthv1.Job{job}, Allocs: []*berthv1.Alloc{webAlloc(job, "a1")}})
			time.Sleep(5 * time.Second)
			return n.reports.since(began)
		}
		for _, u := range change(2, func(g *berthv1.Group) { g.Services[0].Checks[0].Interval = durationpb.New(2 * time.Second) }) {
			if i := web(t, u.AllocStatusUpdate); !i.GetReady() {
				t.Errorf("another interval: %v", i)
			}
		}
		all := change(3, func(g *berthv1.Group) { g.Services[0].Checks[0].Path = "/new" })
		if web(t, all[0].AllocStatusUpdate).GetReady() || !web(t, all[len(all)-1].AllocStatusUpdate).GetReady() {
			t.Errorf("another path: %v", all)
		}
		all = change(4, func(g *berthv1.Group) { g.Services[0].Checks[0].On = "liveness" })
		if i := web(t, all[len(all)-1].AllocStatusUpdate); !i.GetReady() || i.GetChecks()[0].GetOn() != "liveness" {
			t.Errorf("on liveness: %v", i)
		}
		all = change(5, func(g *berthv1.Group) { g.Services = nil })
		if u := all[len(all)-1]; !u.GetHasServices() || len(u.GetServices()) != 0 {
			t.Errorf("no services any more: %v", u)
		}
		if pids := n.driver.started("a1/web"); len(pids) != 1 {
			t.Errorf("the task was started %d times", len(pids))
		}
	})
}
