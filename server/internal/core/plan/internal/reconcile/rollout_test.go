package reconcile

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// formatRollout marks asks for canaries and for older versions.
func formatRollout(a Ask, out *strings.Builder) {
	if a.Canary {
		out.WriteString(" as a canary")
	}
	if a.Job != nil {
		fmt.Fprintf(out, " of v%d", a.Job.GetVersion())
	}
}

func (w *world) versionOf(a Ask) uint64 {
	if a.Job != nil {
		return a.Job.GetVersion()
	}
	return w.in.Job.GetVersion()
}

// inPlace applies an in-place update as the FSM would.
func (w *world) inPlace(a *berthv1.Alloc, version uint64) {
	if !w.jobs[version].GroupNamed(a.GetGroup()).SameHealth(w.jobs[a.GetJobVersion()].GroupNamed(a.GetGroup())) {
		a.Health = berthv1.Alloc_undecided
	}
	a.JobVersion = version
}

// carryDeployment stores a result's deployment.
func (w *world) carryDeployment(r Result) {
	if r.Deployment == nil {
		return
	}
	d := proto.CloneOf(r.Deployment)
	d.ModifyRevision++
	w.in.Deployment = d
	if d.GetStatus() == berthv1.Deployment_successful {
		j := proto.CloneOf(w.in.Job)
		j.Stable = true
		w.in.Job, w.jobs[j.GetVersion()] = j, j
	}
}

// Each file in testdata/rollouts has a sequence of events for one job, and the expected result and
// state after each evaluation.
func TestRolloutTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/rollouts/*.txtar")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txtar"), func(t *testing.T) {
			archive, err := txtar.ParseFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var out strings.Builder
			l := newScenario(t)
			for line := range strings.Lines(string(archive.Files[0].Data)) {
				l.run(strings.TrimSpace(line), &out)
			}
			if *updateWant {
				archive.Files = append(archive.Files[:1], txtar.File{Name: "want", Data: []byte(out.String())})
				if err := os.WriteFile(file, txtar.Format(archive), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if want := string(archive.Files[1].Data); out.String() != want {
				t.Errorf("got:\n%s\nwant:\n%s", out.String(), want)
			}
		})
	}
}

// scenario is a world that changes over time:
//
//	case TITLE           resets the state to one node, "up"
//	node NAME [full fixed]   as in resize_test.go
//	job [type= stateful=ORDER count= env= memory= parallel= stagger= canary= promote= after= progress= health= auto_revert plain gang check= tag= steps= order=]
//	                     submits the next version
//	healthy [INDEX...]   instances of the newest version become healthy (default: all; c0 is a canary)
//	unhealthy, fails, dies   likewise: becomes unhealthy; its tasks fail; its node goes down
//	refuses, refused     likewise: becomes unhealthy, and cannot apply this version in place; or the previous one
//	role INDEX SERVICE   only the instance with this index is ready in the service
//	go DURATION          advances the clock
//	promote, pause, resume, fail    operator actions
//	serve canary|stable [requests= errors= latency=]   reports finished requests (traffic_test.go)
//	leader               discards everything but the replicated state
//	look                 reconciles until nothing changes
type scenario struct{ *world }

func newScenario(t testing.TB) *scenario {
	l := &scenario{world: newWorld(t)}
	l.in.Stable = func() *berthv1.Job {
		for v := l.in.Job.GetVersion() - 1; v > 0; v-- {
			if j := l.jobs[v]; j.GetStable() {
				return j
			}
		}
		return nil
	}
	return l
}

func (s *scenario) run(line string, out *strings.Builder) {
	parts, o := fields(line)
	if len(parts) == 0 {
		return
	}
	if parts[0] != "case" {
		fmt.Fprintf(out, "> %s\n", line)
	}
	switch parts[0] {
	case "case":
		s.world.run(line, out)
		s.world.run("node up", out)
		s.in.Requests = nil
	case "node":
		s.world.run(line, out)
	case "job":
		s.submit(strategyOf(s.world, o))
	case "role":
		s.in.Serves = func(id, service string) bool {
			return service == parts[2] && slices.ContainsFunc(s.allocs, func(a *berthv1.Alloc) bool { return a.GetId() == id && fmt.Sprint(a.GetIndex()) == parts[1] })
		}
	case "go":
		s.in.Now = s.in.Now.Add(s.duration(parts[1]))
	case "healthy", "unhealthy", "refuses", "refused", "fails", "dies":
		for _, a := range s.named(parts[1:]) {
			s.applyEvent(parts[0], a)
		}
	case "promote", "pause", "resume", "fail":
		s.operator(parts[0])
	case "serve":
		s.serve(parts[1], o)
	case "leader":
		s.in.Requests = func([]string, time.Time) *berthv1.RequestCounts { return nil }
		slices.Reverse(s.allocs)
		for i, a := range s.allocs {
			s.allocs[i] = proto.CloneOf(a)
		}
		s.in.Deployment = proto.CloneOf(s.in.Deployment)
	case "look":
		s.evaluate(out)
	default:
		s.t.Fatalf("unknown command %q", line)
	}
}

// strategyOf builds the next version of the job.
func strategyOf(w *world, o map[string]string) *berthv1.Job {
	count := uint32(w.number(o["count"], 3))
	g := &berthv1.Group{Name: "g", Count: &count, Gang: o["gang"] != "", Tasks: []*berthv1.Task{{Name: "main", Env: map[string]string{"E": o["env"]}}}}
	limitsOf(w, g, o)
	if order := o["stateful"]; order != "" {
		g.Stateful = &berthv1.Stateful{Order: order}
	}
	if o["check"] != "" {
		g.Services = []*berthv1.Service{{Name: "web", Tags: []string{o["tag"]}, Checks: []*berthv1.Check{{Type: "http", Path: o["check"]}}}}
	}
	if o["plain"] == "" {
		g.Update = &berthv1.UpdateStrategy{MaxParallel: cmp.Or(o["parallel"], "1"), Order: strings.Fields(o["order"]), Canary: o["canary"], Promote: o["promote"], Health: cmp.Or(o["health"], "checks"),
			AutoRevert: o["auto_revert"] != "", Stagger: durationpb.New(w.duration(o["stagger"])), PromoteAfter: durationpb.New(w.duration(o["after"])),
			ProgressDeadline: durationpb.New(w.duration(cmp.Or(o["progress"], "10m"))), Traffic: trafficOf(w, o)}
	}
	return &berthv1.Job{Name: "j", Namespace: "default", Groups: []*berthv1.Group{g}, Type: berthv1.Job_Type(berthv1.Job_Type_value[o["type"]])}
}

// submit makes a job the newest version, as the FSM does.
func (s *scenario) submit(j *berthv1.Job) {
	j.Version, j.CreateRevision = s.in.Job.GetVersion()+1, 1
	s.jobs[j.GetVersion()], s.in.Job, s.in.Deployment = j, j, nil
}

// named returns the live, wanted instances of the newest version.
func (s *scenario) named(names []string) (out []*berthv1.Alloc) {
	for i, a := range s.allocs {
		name := s.nameOf(a)
		old := slices.Contains(names, "old"+name)
		if !a.Wanted() || a.Terminal() || a.GetJobVersion() != s.in.Job.GetVersion() && !old || len(names) > 0 && !slices.Contains(names, name) && !old {
			continue
		}
		s.allocs[i] = a.ShallowCopy() // stored allocations are immutable
		out = append(out, s.allocs[i])
	}
	return out
}

// nameOf returns an instance's name in scripts: its index, or its node in a system job.
func (s *scenario) nameOf(a *berthv1.Alloc) string {
	switch {
	case s.in.Job.GetType() == berthv1.Job_system:
		return a.GetNodeId()
	case a.GetCanary():
		return "c" + strconv.Itoa(int(a.GetIndex()))
	}
	return strconv.Itoa(int(a.GetIndex()))
}

func (s *scenario) applyEvent(what string, a *berthv1.Alloc) {
	switch what {
	case "healthy":
		a.Status, a.Health = berthv1.Alloc_running, berthv1.Alloc_healthy
	case "unhealthy":
		a.Status, a.Health = berthv1.Alloc_running, berthv1.Alloc_unhealthy
	case "refuses", "refused":
		update := &berthv1.TaskUpdate{FailedVersion: a.GetJobVersion(), Error: "no such image"}
		if what == "refused" {
			update.FailedVersion--
		}
		a.Tasks = []*berthv1.TaskState{{Task: "sidecar"}, {Task: "t", Update: update}}
		s.applyEvent("unhealthy", a)
	case "fails":
		a.Status = berthv1.Alloc_failed
	case "dies":
		a.NodeId = "gone"
	}
}

// operator applies an operator's action as the FSM would.
func (s *scenario) operator(what string) {
	d := proto.CloneOf(s.in.Deployment)
	d.ModifyRevision++
	switch what {
	case "promote":
		for _, g := range d.GetGroups() {
			g.Promoted, g.ProgressBy = g.GetCanaries() > 0, nil
		}
	case "pause":
		d.Status, d.StatusReason = berthv1.Deployment_paused, "paused by hand"
		for _, g := range d.GetGroups() {
			g.ProgressBy = nil
		}
	case "resume":
		d.Status = berthv1.Deployment_running
	case "fail":
		d.Status, d.StatusReason = berthv1.Deployment_failed, "failed by hand"
	}
	s.in.Deployment = d
}

// evaluate reconciles and applies the results until nothing changes. Stopped allocations exit before
// the next pass.
func (s *scenario) evaluate(out *strings.Builder) {
	for range 10 {
		r := Reconcile(s.in)
		s.apply(r, func() string { return "up" })
		s.intents(r, out)
		for _, a := range s.allocs {
			if !a.Wanted() && !a.Terminal() {
				a.Status = berthv1.Alloc_complete
			}
			if a.CreateTime == nil {
				a.CreateTime = timestamppb.New(s.in.Now)
			}
		}
		if r.Revert != nil {
			reverted := proto.CloneOf(r.Revert)
			reverted.RevertedTo, reverted.Stable = r.Revert.GetVersion(), false
			if s.in.Deployment.GroupNamed("g").GetTraffic() != nil {
				fmt.Fprintf(out, "  failed  %s\n", s.in.Deployment.GetStatusReason())
			}
			fmt.Fprintf(out, "  submit  v%d as v%d\n", r.Revert.GetVersion(), s.in.Job.GetVersion()+1)
			s.submit(reverted)
			continue
		}
		if r.Deployment == nil && len(r.Changes)+len(r.Asks) == 0 {
			s.state(r, out)
			return
		}
	}
	s.t.Fatalf("no convergence:\n%s", out.String())
}

// intents formats a result's changes and asks.
func (s *scenario) intents(r Result, out *strings.Builder) {
	var b strings.Builder
	r.Wake = time.Time{}
	draw(r, s.in.Now, &b)
	for line := range strings.Lines(b.String()) {
		if strings.TrimSpace(line) != "" && !strings.HasPrefix(line, "  job ") {
			out.WriteString(line)
		}
	}
}

// state formats the wanted instances and the deployment.
func (s *scenario) state(r Result, out *strings.Builder) {
	var is []string
	for _, a := range s.allocs {
		if !a.Wanted() || a.Terminal() {
			continue
		}
		name, how := s.nameOf(a), a.GetHealth().String()
		if a.GetStatus() != berthv1.Alloc_running {
			how = a.GetStatus().String()
		}
		is = append(is, fmt.Sprintf("%s:v%d %s", name, a.GetJobVersion(), how))
	}
	slices.Sort(is)
	fmt.Fprintf(out, "  now     %s\n", strings.Join(is, "  "))
	if d := s.in.Deployment; d != nil {
		fmt.Fprintf(out, "  v%-6d %s", d.GetJobVersion(), d.GetStatus())
		if d.GetStatusReason() != "" {
			fmt.Fprintf(out, " (%s)", d.GetStatusReason())
		}
		if !r.Wake.IsZero() {
			fmt.Fprintf(out, "; next evaluation in %s", r.Wake.Sub(s.in.Now))
		}
		out.WriteString("\n")
	}
	out.WriteString("\n")
}
