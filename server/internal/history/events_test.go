package history

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/actor"
	"github.com/berthd/berth/server/internal/history/journal"
)

type query = berthv1.ListHistoryRequest

func TestJobEvents(t *testing.T) {
	l := newLab(t)
	l.by = alice
	l.submit("shop", "train", nil)
	l.pass(1)
	l.by = bob
	l.submit("shop", "train", map[string]string{"PASSWORD": "hunter2"})
	l.by = nil
	first := l.place("shop", "train", grant(1, 0))
	l.end(first, berthv1.Alloc_running)
	for range 2 { // a repeated report is no second crash
		l.change(first, func(a *berthv1.Alloc) {
			a.Tasks = []*berthv1.TaskState{{Task: "t", Crashes: &berthv1.TaskCrashes{Count: 1, Last: &berthv1.TaskEvent{Message: "exit code 3"}}}}
		})
	}
	l.change(first, func(a *berthv1.Alloc) {
		a.Desired, a.PreemptedBy, a.DesiredReason = berthv1.Alloc_evict, "lab/merger/g", "preempted by lab/merger/g"
	})
	l.end(first, berthv1.Alloc_complete)
	l.pass(1)
	l.change(l.place("shop", "train", grant(1, 0)), func(a *berthv1.Alloc) { a.Status, a.StatusReason = berthv1.Alloc_failed, "out of memory" })
	l.finish("shop", "train", "1 instance failed permanently")
	all := []string{
		"alice: created job shop/train",
		"bob: updated job shop/train to version 2: changed groups[g].tasks[t].env[PASSWORD]",
		"placed g[0] of job shop/train on n1",
		"restarted a crashed task in g[0] of job shop/train on n1: task t: exit code 3",
		"preempted g[0] of job shop/train on n1: preempted by a job of another namespace",
		"placed g[0] of job shop/train on n1",
		"g[0] of job shop/train on n1 failed: out of memory",
		"job shop/train failed: 1 instance failed permanently",
	}
	ctx, hour := as("viewer:shop"), func(n int) *timestamppb.Timestamp { return timestamppb.New(epoch.Add(time.Duration(n) * time.Hour)) }
	l.expect(l.events(ctx, &query{Kind: "job", Name: "train"}), all...)
	l.expect(l.events(ctx, &query{Kind: "job", Name: "trai"}))
	l.expect(l.events(ctx, &query{User: "bob"}), all[1])
	l.expect(l.events(ctx, &query{Kind: "job", User: "berth", Action: "placed"}), all[2], all[5])
	l.expect(l.events(ctx, &query{Kind: "alloc", Name: first[:8]}), all[2:5]...)
	l.expect(l.events(ctx, &query{Kind: "node", Name: "n1", Since: hour(2)}), all[5:7]...)
	l.expect(l.events(ctx, &query{Warnings: true, Since: hour(1), Until: hour(2)}), all[3:5]...)
	l.expect(l.events(ctx, &query{Search: "OUT OF"}), all[6])
	for _, bad := range []*query{{Kind: "jobs"}, {PageToken: "x"}, {Since: hour(2), Until: hour(1)}, {Since: &timestamppb.Timestamp{Nanos: -1}}} {
		if _, err := l.ListHistory(ctx, bad); !problem.Is(err, problem.Invalid) {
			t.Errorf("%v: %v", bad, err)
		}
	}
}

func TestVolumeAndResourceEvents(t *testing.T) {
	l := newLab(t)
	l.by = bob
	volume := &berthv1.Volume{Namespace: "shop", Name: "data", Spec: &berthv1.VolumeSpec{SizeMib: 1024}, State: &berthv1.VolumeState{Id: "v1"}}
	l.write(func(tx *state.Tx) { tx.PutVolume(volume) })
	replace := func(putFirst bool, change func(*berthv1.Volume)) {
		old := volume
		volume = proto.CloneOf(old)
		change(volume)
		l.write(func(tx *state.Tx) {
			if putFirst {
				tx.PutVolume(volume)
			}
			tx.DeleteVolume(old)
			if !putFirst {
				tx.PutVolume(volume)
			}
		})
	}
	replace(false, func(v *berthv1.Volume) { v.Spec.SizeMib = 2048 })
	replace(true, func(v *berthv1.Volume) { v.Name = "pgdata" })
	replace(false, func(v *berthv1.Volume) { v.Name, v.State.DeleteTime = "pgdata~v1", timestamppb.New(l.now) })
	l.by = nil
	l.write(func(tx *state.Tx) { tx.DeleteVolume(volume) })
	l.expect(l.events(as("viewer"), &query{Kind: "volume"}), "bob: created volume shop/data", "bob: updated volume shop/data: changed size_mib",
		"bob: renamed volume shop/pgdata: was data", "bob: deleted volume shop/pgdata: moved to the recycle bin", "purged volume shop/pgdata from the recycle bin")

	l.by = alice
	for i, subnet := range []string{"10.1.0.0/24", "10.2.0.0/24"} {
		spec := resource.Encode(&berthv1.TenantNetwork{Subnets: []string{subnet}, Gateway: "public"})
		l.write(func(tx *state.Tx) {
			tx.PutResource(&berthv1.Resource{Kind: "network", Namespace: "shop", Name: "net", Generation: uint64(i + 1), Spec: spec})
		})
	}
	l.write(func(tx *state.Tx) { tx.DeleteResource(tx.Resource(networkkind.Network.Ref("shop", "net"))) })
	l.expect(l.events(as("viewer"), &query{Name: "net"}),
		"alice: created network shop/net", "alice: updated network shop/net: changed subnets", "alice: deleted network shop/net")
}

func TestPermissions(t *testing.T) {
	l := newLab(t)
	l.by = alice
	l.submit("lab", "other", nil)
	l.write(func(tx *state.Tx) {
		tx.PutVariable(&berthv1.Variable{Namespace: "shop", Name: "db", Items: map[string]string{"password": "hunter2"}})
		tx.PutToken(&berthv1.Token{Id: "t", Name: "ci", Policies: []string{"admin"}, SecretHash: []byte("hunter2")})
	})
	node, shop, variable := "node n1 joined the cluster", "created namespace shop", "alice: created variable shop/db"
	other := []string{"created namespace lab", "alice: created job lab/other"}
	l.expect(l.events(as("viewer:shop"), &query{}), node, shop)
	l.expect(l.events(as("developer:shop"), &query{Namespace: "shop"}), shop, variable)
	l.expect(l.events(as("viewer"), &query{}), node, shop, other[0], other[1])
	l.expect(l.events(as("admin"), &query{}), node, shop, other[0], other[1], variable, "alice: created token ci: policies: admin")
	l.expect(l.events(as(), &query{}))
	if _, err := l.ListHistory(as("viewer:shop"), &query{Namespace: "lab"}); !problem.Is(err, problem.Denied) {
		t.Errorf("another tenant's namespace: %v", err)
	}
	if _, err := l.ListHistory(as("admin"), &query{Namespace: "shopp"}); !problem.Is(err, problem.NotFound) {
		t.Errorf("a mistyped namespace: %v", err)
	}
	for policy, want := range map[string]string{"admin": "192.0.2.1", "operator": ""} {
		if resp, _ := l.ListHistory(as(policy), &query{Kind: "job"}); resp.GetEvents()[0].GetActor().GetSource() != want {
			t.Errorf("%s sees %v", policy, resp.GetEvents()[0].GetActor())
		}
	}
	l.finish("lab", "other", berthv1.JobStatusComplete)
	_ = l.cfg.Journal.Sync()
	if file, _ := os.ReadFile(l.cfg.Journal.Config().Path); strings.Contains(string(file), "hunter2") || strings.Contains(string(file), "s3cret") {
		t.Error("the file has a secret, a payload or a source text")
	}
}

// The tenants of a namespace see nothing of a deleted one that had its name, even if neither has an ID.
func TestRecreatedNamespace(t *testing.T) {
	for _, ids := range [][2]string{{"3", "4"}, {"", ""}} {
		l := newLab(t)
		l.namespace("team", ids[0])
		l.submit("team", "old", nil)
		id := l.place("team", "old", grant(2, 0))
		l.pass(1)
		l.end(id, berthv1.Alloc_complete)
		l.finish("team", "old", berthv1.JobStatusComplete)
		l.write(func(tx *state.Tx) { tx.DeleteNamespace("team") })
		l.namespace("team", ids[1])
		l.submit("team", "new", nil)
		l.place("team", "new", grant(1, 0))
		l.pass(1)

		tenant := as("developer:team")
		l.expect(l.events(tenant, &query{Namespace: "team"}), "created namespace team", "created job team/new", "placed g[0] of job team/new on n1")
		l.expect(l.usage(tenant, &report{}), "team: 1 CPU")
		l.expect(l.usage(as("viewer"), &report{}), "team (deleted): 2 CPU", "team: 1 CPU")
		all, _ := l.ListFinishedJobs(as("viewer"), &berthv1.ListFinishedJobsRequest{})
		own, _ := l.ListFinishedJobs(tenant, &berthv1.ListFinishedJobsRequest{})
		if _, err := l.GetFinishedJob(tenant, &berthv1.GetFinishedJobRequest{Id: all.GetJobs()[0].GetId()}); len(own.GetJobs()) > 0 || !problem.Is(err, problem.NotFound) {
			t.Errorf("IDs %q: the successor lists %v, and gets the old job with the error %v", ids, own, err)
		}
	}
}

func TestFinishedJobs(t *testing.T) {
	l := newLab(t)
	l.by = alice
	l.submit("shop", "train", map[string]string{"RUN": "1"})
	failed, other := l.place("shop", "train", grant(1, 0)), l.place("shop", "train", grant(1, 0))
	l.change(failed, func(a *berthv1.Alloc) {
		a.Status, a.Tasks = berthv1.Alloc_failed, []*berthv1.TaskState{{Task: "t", Failed: true, Events: []*berthv1.TaskEvent{{Type: "exited", ExitCode: 3}}}}
	})
	l.end(other, berthv1.Alloc_complete)
	l.finish("shop", "train", "1 instance failed permanently")
	l.pass(1)
	l.by = bob
	l.submit("shop", "train", map[string]string{"RUN": "2"})
	l.end(l.place("shop", "train", grant(1, 0)), berthv1.Alloc_complete)
	l.finish("shop", "train", berthv1.JobStatusComplete)
	l.write(func(tx *state.Tx) { tx.DeleteJob("shop", "train") })

	list, err := l.ListFinishedJobs(as("viewer:shop"), &berthv1.ListFinishedJobsRequest{Name: "train"})
	if jobs := list.GetJobs(); err != nil || len(jobs) != 2 || jobs[0].GetResult() != "succeeded" || jobs[0].GetUser().GetName() != "bob" || jobs[0].GetAllocs() != 1 {
		t.Fatal(list, err)
	}
	id := list.GetJobs()[1].GetId()
	note := &berthv1.HistoryNote{Outputs: []*berthv1.FinishedJob{{Id: "1" + id}, {Id: id, Output: []*berthv1.TaskOutput{{Text: "CUDA error"}}}}}
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_HistoryNote{HistoryNote: note}}, func(*state.Tx) {})
	f, err := l.GetFinishedJob(as("developer:shop"), &berthv1.GetFinishedJobRequest{Id: id})
	if err != nil || f.GetResult() != "failed" || f.GetLast().GetId() != failed || f.GetLast().GetTasks()[0].GetExitCode() != 3 || f.GetFailedAllocs() != 1 ||
		f.GetSpec().GetGroups()[0].GetTasks()[0].GetEnv()["RUN"] != "1" || len(f.GetOutput()) != 1 {
		t.Error(f, err)
	}
	if f, _ := l.GetFinishedJob(as("viewer:shop"), &berthv1.GetFinishedJobRequest{Id: id}); len(f.GetOutput()) > 0 || !strings.Contains(f.GetNoOutputReason(), "logs") {
		t.Errorf("a viewer gets %v", f)
	}
	if list, _ := l.ListFinishedJobs(as("viewer"), &berthv1.ListFinishedJobsRequest{Result: "failed", User: "alice", Search: "PERMANENTLY"}); len(list.GetJobs()) != 1 {
		t.Error(list)
	}
}

func TestProblems(t *testing.T) {
	ago := func(d time.Duration) int64 { return epoch.Add(-d).UnixNano() }
	gap := func(age time.Duration) journal.Spans {
		return journal.Spans{{First: 1, Last: 5, LastTime: ago(age + time.Hour)}, {First: 9, Last: 10, FirstTime: ago(age)}}
	}
	failure := errors.New("input/output error")
	for name, c := range map[string]struct {
		status journal.Status
		want   string
	}{
		"upgraded":      {journal.Status{Spans: journal.Spans{{First: 100, Last: 200, FirstTime: ago(time.Hour)}}}, ""},
		"copying":       {journal.Status{Spans: gap(time.Minute)}, ""},
		"gap":           {journal.Status{Spans: gap(time.Hour)}, "history-gap"},
		"old gap":       {journal.Status{Spans: gap(48 * time.Hour)}, ""},
		"failing":       {journal.Status{Err: failure}, "history"},
		"full":          {journal.Status{Evicted: epoch}, "history-size"},
		"damaged":       {journal.Status{Damage: failure, Damaged: epoch}, "history-gap"},
		"copied afresh": {journal.Status{Damage: failure, Damaged: epoch, Spans: journal.Spans{{First: 1, Last: 9}}}, ""},
	} {
		got := ""
		for _, p := range problemsOf(c.status, journal.Config{}, epoch) {
			got += p.GetCheck()
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

type actingAs struct{ method string }

func (a actingAs) Actor() *berthv1.Actor { return &berthv1.Actor{Author: bob, Method: a.method} }

func TestCalls(t *testing.T) {
	l := newLab(t)
	id := l.place("shop", "web", grant(1, 0))
	for range 2 {
		l.Called(actor.NewContext(t.Context(), actingAs{"AllocService/ReadFile"}), l.Store.View(), &berthv1.ReadFileRequest{AllocId: id[:8], Path: "local/config"})
		l.Called(actor.NewContext(t.Context(), actingAs{"AllocService/SignalAlloc"}), l.Store.View(), &berthv1.SignalAllocRequest{AllocId: id, Signal: "HUP"})
		l.Called(actor.NewContext(t.Context(), actingAs{"AllocService/SignalAlloc"}), l.Store.View(), &berthv1.SignalAllocRequest{AllocId: "ffff"})
	}
	note := &berthv1.HistoryNote{}
	for len(l.calls) > 0 {
		note.Events = append(note.Events, <-l.calls)
	}
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_HistoryNote{HistoryNote: note}}, func(*state.Tx) {})
	signal := "bob: sent a signal to g[0] of job shop/web: signal HUP"
	l.expect(l.events(as("viewer:shop"), &query{User: "bob"}), "bob: read a file of g[0] of job shop/web: path local/config", signal, signal)
	for method := range notedCalls {
		if _, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("berth.v1." + strings.Replace(method, "/", ".", 1))); err != nil {
			t.Errorf("%s: %v", method, err)
		}
	}
}

func TestOperationsAreRequestedAndThenHaveAResult(t *testing.T) {
	l := newLab(t)
	l.submit("shop", "web", nil)
	id := l.place("shop", "web", grant(1, 0))
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	run := func(ctx context.Context, method string, req proto.Message, err error) {
		ctx = actor.NewContext(ctx, actingAs{method})
		if l.Called(ctx, l.Store.View(), req); HasResult(method) {
			l.Ended(ctx, l.Store.View(), req, err)
		}
	}
	restore := &berthv1.RestoreAllocRequest{AllocId: id}
	run(t.Context(), "BackupService/RestoreAlloc", restore, nil)
	run(t.Context(), "BackupService/RestoreAlloc", restore, errors.New("a user cancelled it"))
	run(gone, "BackupService/RestoreAlloc", restore, context.Canceled)
	run(t.Context(), "VMService/CloneVM", &berthv1.CloneVMRequest{Namespace: "shop", Name: "web.g[0]", NewName: "twin"}, nil)
	run(t.Context(), "BackupService/CaptureImages", &berthv1.CaptureImagesRequest{
		Name: "golden", Template: true, From: &berthv1.CaptureImagesRequest_Alloc{Alloc: &berthv1.ExportAllocRequest{AllocId: id}},
	}, nil)
	for _, tool := range []bool{true, false} {
		run(t.Context(), "AllocService/Exec", &berthv1.ExecFrame{Body: &berthv1.ExecFrame_Start{Start: &berthv1.ExecStart{AllocId: id, Tool: tool, Command: []string{"berth-tool", "unpack"}}}}, nil)
	}
	note := &berthv1.HistoryNote{}
	for len(l.calls) > 0 {
		note.Events = append(note.Events, <-l.calls)
	}
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_HistoryNote{HistoryNote: note}}, func(*state.Tx) {})
	const vm = "g[0] of job shop/web"
	const operation = "the restore of " + vm + " from a backup"
	l.expect(l.events(as("viewer:shop"), &query{User: "bob"}),
		"bob: requested "+operation, "bob: restored "+vm+" from a backup",
		"bob: requested "+operation, "bob: "+operation+" did not complete: a user cancelled it",
		"bob: requested "+operation, "bob: stopped waiting for "+operation,
		"bob: requested a clone of vm shop/web.g[0]: new name twin", "bob: cloned vm shop/web.g[0]: new name twin",
		"bob: requested a template of "+vm+": name golden", "bob: saved "+vm+" as a template: name golden",
		"bob: started to copy files to "+vm, "bob: ran a command in "+vm)
}

func TestRestoreOfAVolumeHasAResult(t *testing.T) {
	l := newLab(t)
	running := &berthv1.VolumeOperation{Vm: &berthv1.VMOperation{Restore: &berthv1.VMRestore{Id: "b1", StartTime: timestamppb.New(l.now)}}}
	cancelled := &berthv1.RestoreStatus{Phase: berthv1.RestoreStatus_failed, Time: timestamppb.New(l.now), Reason: "cancelled"}
	for _, s := range []*berthv1.VolumeState{{}, {Operation: running}, {Restore: cancelled}, {Operation: running, Restore: cancelled}, {}} {
		l.write(func(tx *state.Tx) {
			tx.PutVolume(&berthv1.Volume{Namespace: "shop", Name: "root", Spec: &berthv1.VolumeSpec{}, State: s})
		})
	}
	const requested = "requested the restore of volume shop/root from a backup: b1"
	l.expect(l.events(as("viewer:shop"), &query{Kind: "volume"}), "created volume shop/root",
		requested, "the restore of volume shop/root ended without changing it: cancelled", requested, "restored volume shop/root from a backup: b1")
}

// A tenant can find who has deleted its data, although the disk is gone when the call returns.
func TestPurgedDisk(t *testing.T) {
	l := newLab(t)
	l.write(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n", Name: "n1", RetainedDisks: []*berthv1.RetainedDisk{{Id: "disk-1", Namespace: "shop", NamespaceId: "1", Job: "db", Group: "g", Index: 2}}})
	})
	before := l.Store.View()
	l.write(func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "n", Name: "n1"}) })
	for _, id := range []string{"volume-1", "disk-1"} {
		l.Called(actor.NewContext(t.Context(), actingAs{"RecycleService/DeleteRetainedDisk"}), before, &berthv1.DeleteRetainedDiskRequest{DiskId: id})
	}
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_HistoryNote{HistoryNote: &berthv1.HistoryNote{Events: []*berthv1.HistoryEvent{<-l.calls}}}}, func(*state.Tx) {})
	l.expect(l.events(as("viewer:shop"), &query{Kind: "job", Name: "db"}), "bob: purged a disk of g[2] of job shop/db from the recycle bin: disk_id disk-1")
	l.expect(l.events(as("viewer:lab"), &query{Kind: "job"}))
}

// Below feature level 4, a caller's change must not appear as Berth's.
func TestUnknownActor(t *testing.T) {
	l := newLabAt(t, actor.Level-1)
	l.submit("shop", "web", nil)
	l.place("shop", "web", grant(1, 0))
	l.expect(l.events(as("viewer"), &query{Kind: "job", User: "berth"}), "placed g[0] of job shop/web on n1")
}

// The console adds new events to a page, and continues at the first one that no longer fits.
func TestEventIDIsPageToken(t *testing.T) {
	l := newLab(t)
	all, _ := l.ListHistory(as("admin"), &query{})
	want := all.GetEvents()[1]
	if page, err := l.ListHistory(as("admin"), &query{PageToken: want.GetId()}); err != nil || !proto.Equal(page.GetEvents()[0], want) {
		t.Error(page, err)
	}
}

func TestServerEvents(t *testing.T) {
	l := newLab(t)
	roster := &berthv1.ServerRoster{Servers: []*berthv1.ServerRoster_Server{{Id: "0123456789", Name: "s2"}, {Id: "abcdefghij", Name: "s1"}}}
	l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ServerRosterSet{ServerRosterSet: roster}}, func(*state.Tx) {})
	l.expect(l.events(as("admin"), &query{Kind: "cluster"}), "the servers of the cluster have changed: now s1 (abcdefgh), s2 (01234567)")
}

func TestNodePlaceEvents(t *testing.T) {
	l := newLab(t)
	put := func(p *berthv1.NodePlace) {
		l.apply(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodePlacesSet{}}, func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "p1", Name: "p1", OperatorPlace: p}) })
	}
	put(nil)
	l.by = alice
	put(&berthv1.NodePlace{Spine: "s1", Switch: "leaf1"})
	put(nil)
	l.expect(l.events(as("admin"), &query{Kind: "node", Name: "p1"}),
		"node p1 joined the cluster",
		"alice: changed the place of node p1 in the network: spine s1, switch leaf1",
		"alice: changed the place of node p1 in the network: cleared")
}
