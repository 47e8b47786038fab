package history

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/history/actor"
	"github.com/berthd/berth/server/internal/history/journal"
	"github.com/berthd/berth/server/internal/history/recorder"
	"github.com/berthd/berth/server/internal/security/acl"
)

var (
	epoch = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	alice = &berthv1.Author{Id: "user:1", Name: "alice"}
	bob   = &berthv1.Author{Id: "user:2", Name: "bob"}
)

// lab writes to a state as the FSM does, and serves its history.
type lab struct {
	*Service
	t testing.TB
	// now and by describe the next entry.
	now    time.Time
	by     *berthv1.Author
	allocs int
}

// failOnLog fails a test that logs an error, such as a recovered panic.
type failOnLog struct{ t testing.TB }

func (f failOnLog) Write(line []byte) (int, error) { f.t.Error(string(line)); return len(line), nil }

func newLab(t testing.TB) *lab { return newLabAt(t, actor.Level) }

func newLabAt(t testing.TB, featureLevel uint32) *lab {
	log := slog.New(slog.NewTextHandler(failOnLog{t}, &slog.HandlerOptions{Level: slog.LevelError}))
	j := journal.Open(journal.Config{Path: filepath.Join(t.TempDir(), "history.db"), Log: log})
	t.Cleanup(j.Close)
	host := &feature.Host{Backend: &rpc.Backend{Store: state.New(), Log: log}, Telemetry: telemetry.New()}
	l := &lab{Service: New(host, Config{Journal: j, Recorder: recorder.New(j, log)}), t: t, now: epoch}
	l.cfg.Recorder.Restored(l.Store.View())
	l.write(func(tx *state.Tx) { tx.SetFeatureLevel(featureLevel) })
	l.write(func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "n", Name: "n1"}) })
	l.namespace("shop", "1")
	l.namespace("lab", "2")
	return l
}

func (l *lab) write(change func(*state.Tx)) { l.apply(&berthv1.LogEntry{}, change) }

func (l *lab) apply(entry *berthv1.LogEntry, change func(*state.Tx)) {
	if l.by != nil {
		entry.Actor = &berthv1.Actor{Author: l.by, Source: "192.0.2.1"}
	}
	l.Store.Update(l.Store.Revision()+1, l.now, func(tx *state.Tx) {
		tx.OnChange(l.cfg.Recorder.Changed)
		change(tx)
		l.cfg.Recorder.Applied(tx, entry)
	})
}

func (l *lab) pass(hours float64) { l.now = l.now.Add(time.Duration(hours * float64(time.Hour))) }

func (l *lab) namespace(name, id string) {
	l.write(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: name, Id: id, CreateRevision: tx.Revision()})
	})
}

// submit stores a version of a batch job.
func (l *lab) submit(namespace, name string, env map[string]string) {
	l.write(func(tx *state.Tx) {
		job := &berthv1.Job{
			Namespace: namespace, Name: name, Type: berthv1.Job_batch, Version: 1, CreateRevision: tx.Revision(), CreatedBy: l.by, ModifiedBy: l.by,
			SubmitTime: timestamppb.New(l.now), Payload: []byte("s3cret"), Source: &berthv1.JobSource{Text: "s3cret"},
			Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Env: env}}}},
		}
		if old := tx.Job(namespace, name); old != nil {
			job.Version, job.CreateRevision, job.CreatedBy = old.GetVersion()+1, old.GetCreateRevision(), old.GetCreatedBy()
		}
		tx.PutJob(job)
	})
}

func (l *lab) finish(namespace, name, reason string) {
	l.write(func(tx *state.Tx) {
		job := proto.CloneOf(tx.Job(namespace, name))
		job.Status, job.StatusReason = berthv1.Job_dead, reason
		tx.PutJob(job)
	})
}

// grant returns CPUs and GPUs with 1 GiB of memory.
func grant(cpus, gpus uint32) *berthv1.Assignment {
	task := &berthv1.TaskGrant{Task: "t", Cells: []*berthv1.CellGrant{{CpuMilli: 1000 * cpus, MemoryMib: 1024}}}
	for i := range gpus {
		task.Devices = append(task.Devices, &berthv1.DeviceGrant{Kind: "gpu", Id: fmt.Sprint(i), ShareMilli: 1000})
	}
	return &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{task}}
}

func (l *lab) place(namespace, job string, a *berthv1.Assignment) string {
	l.allocs++
	id := fmt.Sprintf("%08x-0000-4000-8000-000000000000", l.allocs)
	l.write(func(tx *state.Tx) {
		tx.PutAlloc(&berthv1.Alloc{
			Id: id, Namespace: namespace, Job: job, JobVersion: tx.Job(namespace, job).GetVersion(), Group: "g", NodeId: "n", NodeName: "n1", Assignment: a,
			CreateTime: timestamppb.New(l.now), CreateRevision: tx.Revision(), ModifyRevision: tx.Revision(),
		})
	})
	return id
}

func (l *lab) change(id string, change func(*berthv1.Alloc)) {
	l.write(func(tx *state.Tx) {
		a := tx.Alloc(id)
		a.ModifyRevision, a.ModifyTime = tx.Revision(), timestamppb.New(l.now)
		change(a)
		tx.PutAlloc(a)
	})
}

func (l *lab) end(id string, status berthv1.Alloc_Status) {
	l.change(id, func(a *berthv1.Alloc) { a.Status = status })
}

// caller has the permissions of some policies.
type caller struct {
	rpc.Caller
	bindings []string
}

func (c caller) Permissions() acl.Permissions { return acl.Compile(c.bindings, nil) }

func (caller) Denied(string, acl.Capability, string) error {
	return problem.New(problem.Denied, "", "denied")
}

func as(bindings ...string) context.Context {
	return rpc.WithCaller(context.Background(), caller{bindings: bindings})
}

// events returns the selected events, oldest first, as "WHO: SUMMARY: DETAIL". It reads them in small pages.
func (l *lab) events(ctx context.Context, q *berthv1.ListHistoryRequest) (lines []string) {
	l.t.Helper()
	for q.PageSize = 3; ; {
		resp, err := l.ListHistory(ctx, q)
		if err != nil {
			l.t.Fatal(err)
		}
		for _, e := range resp.GetEvents() {
			line := strings.Trim(e.GetActor().GetAuthor().GetName()+": "+e.GetSummary()+": "+e.GetDetail(), ": ")
			lines = append([]string{line}, lines...)
		}
		if q.PageToken = resp.GetNextPageToken(); q.GetPageToken() == "" {
			return lines
		}
	}
}

func (l *lab) expect(got []string, want ...string) {
	l.t.Helper()
	if a, b := strings.Join(got, "\n"), strings.Join(want, "\n"); a != b {
		l.t.Errorf("got:\n%s\nwant:\n%s", a, b)
	}
}
