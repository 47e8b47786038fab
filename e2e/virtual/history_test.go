package virtual

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
	"github.com/berthd/berth/server/inspect"
)

// historyLab is a cluster whose servers keep a history. They truncate their logs so soon that a server which
// was down is sent a snapshot.
type historyLab struct {
	*cluster
	files map[*serverHost]string

	// The model charges what the workload's jobs request, from each placement until the allocation is terminal.
	seen    uint64
	open    map[string]*holding
	periods []*holding
}

// holding is a period in which an allocation held its request. to is zero while it lasts.
type holding struct {
	job      string
	from, to time.Time
}

func newHistoryLab(t *testing.T, servers, agents int) *historyLab {
	l := &historyLab{cluster: newCluster(t, servers, agents), files: map[*serverHost]string{}, open: map[string]*holding{}}
	for _, s := range l.servers {
		dir := t.TempDir()
		l.files[s] = filepath.Join(dir, "history.db")
		s.crash()
		s.configure = func(cfg *server.Config) {
			c := &cfg.Consensus
			c.DataDir, c.SnapshotThreshold, c.TrailingLogs, c.SnapshotInterval = dir, 16, 8, 20*time.Second
		}
		s.start()
	}
	l.leader()
	return l
}

// follow updates the model from the committed changes.
func (l *historyLab) follow() {
	for _, s := range l.servers {
		if s.proc == nil {
			continue
		}
		changes, _ := s.proc.Store().Changes(l.seen, math.MaxInt)
		for _, c := range changes {
			if l.seen = c.Revision; c.Table != inspect.TableAllocs {
				continue
			}
			a, _ := c.Item().(*berthv1.Alloc)
			switch held := l.open[c.Key()]; {
			case a != nil && !a.Terminal() && held == nil:
				l.open[c.Key()] = &holding{job: a.GetJob(), from: c.Time}
				l.periods = append(l.periods, l.open[c.Key()])
			case (a == nil || a.Terminal()) && held != nil:
				held.to = c.Time
				delete(l.open, c.Key())
			}
		}
	}
}

// fault injects a random fault. A server that crashes loses the history that it has not written, and sometimes its file.
func (l *historyLab) fault(rng *rand.Rand) (filesLost int) {
	synctest.Wait()
	written := map[*serverHost][]byte{}
	for _, s := range l.servers {
		if s.proc != nil {
			written[s], _ = os.ReadFile(l.files[s])
		}
	}
	l.cluster.fault(rng)
	for _, s := range l.servers {
		if s.proc != nil || written[s] == nil {
			continue
		}
		if s == l.servers[0] && rng.IntN(2) == 0 {
			written[s], filesLost = bytes.Repeat([]byte("garbage"), 5000*rng.IntN(2)), 1
		}
		if err := os.WriteFile(l.files[s], written[s], 0o600); err != nil {
			l.t.Fatal(err)
		}
	}
	return filesLost
}

func (l *historyLab) client(s *serverHost) berthv1.HistoryServiceClient {
	return berthv1.NewHistoryServiceClient(l.user[s.name])
}

// checkUsage compares each job's usage on every server with the model.
func (l *historyLab) checkUsage(since, until time.Time) (worst float64) {
	l.t.Helper()
	want := map[string]float64{}
	for _, p := range l.periods {
		length := until.Sub(since)
		if !p.to.IsZero() {
			length = min(length, p.to.Sub(since))
		}
		if held := length - max(0, p.from.Sub(since)); held > 0 {
			want[p.job] += held.Hours()
		}
	}
	for _, s := range l.servers {
		report, err := l.client(s).GetUsageReport(l.t.Context(), &berthv1.GetUsageReportRequest{Since: timestamppb.New(since), Until: timestamppb.New(until), By: "job", Stale: true})
		if err != nil || len(report.GetRows()) != len(want) || len(report.GetExtent().GetGaps()) > 0 {
			l.t.Fatalf("%s reports %v, %v; the model has %v", s.name, report, err, want)
		}
		for _, row := range report.GetRows() {
			request := job(row.GetName(), 1).GetGroups()[0].GetTasks()[0].GetResources()
			cpu, memory := want[row.GetName()]*float64(request.GetCpuMilli())/1000, want[row.GetName()]*float64(request.GetMemoryMib())/1024
			deviation := max(math.Abs(row.GetCpuHours()/cpu-1), math.Abs(row.GetMemoryGibHours()/memory-1))
			if worst = max(worst, deviation); !(deviation <= 0.001) {
				l.t.Errorf("%s reports %v; the model has %f CPU-hours and %f GiB-hours", s.name, row, cpu, memory)
			}
		}
	}
	return worst
}

// checkSameRecords compares the events and finished jobs of all servers, and returns them.
func (l *historyLab) checkSameRecords() (events *berthv1.ListHistoryResponse, jobs *berthv1.ListFinishedJobsResponse) {
	l.t.Helper()
	for _, s := range l.servers {
		e, err1 := l.client(s).ListHistory(l.t.Context(), &berthv1.ListHistoryRequest{PageSize: 10_000, Stale: true})
		j, err2 := l.client(s).ListFinishedJobs(l.t.Context(), &berthv1.ListFinishedJobsRequest{PageSize: 10_000, Stale: true})
		if err1 != nil || err2 != nil || len(e.GetExtent().GetGaps()) > 0 {
			l.t.Fatal(s.name, e.GetExtent(), err1, err2)
		}
		if events != nil && (!proto.Equal(e, events) || !proto.Equal(j, jobs)) {
			l.t.Errorf("%s has %d events and %d jobs since %v; the previous server has %d and %d since %v, or they differ", s.name,
				len(e.GetEvents()), len(j.GetJobs()), e.GetExtent(), len(events.GetEvents()), len(jobs.GetJobs()), events.GetExtent())
		}
		events, jobs = e, j
	}
	return events, jobs
}

func batchJob(name string, count int, config map[string]any) *berthv1.Job {
	j := withConfig(service(name, count), config)
	j.Type, j.Groups[0].Restart = berthv1.Job_batch, nil
	return j
}

func TestUsageMatchesModelUnderChaos(t *testing.T) {
	suite.Full(t)
	for seed := range seeds(2) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { usageUnderChaos(t, uint64(seed), 20*time.Minute) })
		})
	}
}

func usageUnderChaos(t *testing.T, seed uint64, duration time.Duration) {
	rng, l := rand.New(rand.NewPCG(seed, 73)), newHistoryLab(t, 3, 4)
	defer l.close()
	l.createTeam()
	start, filesLost := time.Now(), 0
	for round := 0; time.Since(start) < duration || filesLost == 0 && time.Since(start) < 6*duration; round++ {
		filesLost += l.fault(rng)
		// Without a quorum, these calls fail. The model follows only what is committed.
		switch name := names[rng.IntN(len(names))]; rng.IntN(6) {
		case 0, 1:
			_, _ = call(l.cluster, registerJob, &berthv1.RegisterJobRequest{Job: job(name, rng.IntN(8))})
		case 2:
			_, _ = call(l.cluster, registerJob, &berthv1.RegisterJobRequest{Job: batchJob(fmt.Sprint("batch", round), 1+rng.IntN(3), map[string]any{"run_for": "40s"})})
		case 3:
			_, _ = call(l.cluster, stopJob, &berthv1.StopJobRequest{Job: name, Namespace: job(name, 1).GetNamespace(), Purge: rng.IntN(2) == 0})
		}
		for range 1 + rng.IntN(20) {
			l.follow()
			time.Sleep(time.Second)
		}
		l.follow()
	}
	l.heal()
	for range 6 * 60 { // the servers reconnect, and then copy what they lack
		time.Sleep(time.Second)
		l.follow()
	}
	if revision := l.leader().proc.Store().Revision(); revision-l.seen > 8 || filesLost == 0 || len(l.periods) < 20 {
		t.Fatalf("the model is at revision %d of %d, with %d allocations and %d lost files; the test checked too little", l.seen, revision, len(l.periods), filesLost)
	}
	third := time.Since(start) / 3
	worst := max(l.checkUsage(start, time.Now()), l.checkUsage(start.Add(third), start.Add(2*third)))
	events, jobs := l.checkSameRecords()
	t.Logf("%d allocations, %d events, %d finished jobs, %d lost files; largest deviation %.1e", len(l.periods), len(events.GetEvents()), len(jobs.GetJobs()), filesLost, worst)
}

// A job's result and output outlive the job, its node and the leader.
func TestFinishedJobSurvives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHistoryLab(t, 3, 1)
		defer l.close()
		l.register(batchJob("report", 1, map[string]any{"run_for": "1m", "stdout": "42 rows\n"}))
		for start := time.Now(); l.leader().proc.Store().View().Job("default", "report").GetStatus() != berthv1.Job_dead; {
			if time.Sleep(50 * time.Millisecond); time.Since(start) > 5*time.Minute {
				t.Fatal("the job does not finish")
			}
		}
		first := l.leader()
		first.crash() // before it has asked for the output
		time.Sleep(time.Minute)
		l.agents[0].crash()
		first.start()
		if _, err := call(l.cluster, stopJob, &berthv1.StopJobRequest{Job: "report", Purge: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		_, jobs := l.checkSameRecords()
		if len(jobs.GetJobs()) != 1 {
			t.Fatal(jobs)
		}
		for _, s := range l.servers {
			f, err := l.client(s).GetFinishedJob(t.Context(), &berthv1.GetFinishedJobRequest{Id: jobs.GetJobs()[0].GetId(), Stale: true})
			if err != nil || f.GetResult() != "succeeded" || f.GetSpec().GetName() != "report" || len(f.GetOutput()) != 1 || f.GetOutput()[0].GetText() != "42 rows\n" {
				t.Errorf("%s: %v, %v", s.name, f, err)
			}
		}
	})
}

// A restore rewinds the state, but not the history. What it removes is no longer charged.
func TestHistorySurvivesSnapshotRestore(t *testing.T) {
	for _, level := range []uint32{berthv1.FeatureLevel(), 3} {
		t.Run(fmt.Sprint("level=", level), func(t *testing.T) { restoreAtLevel(t, level) })
	}
}

func restoreAtLevel(t *testing.T, level uint32) {
	synctest.Test(t, func(t *testing.T) {
		l := newHistoryLab(t, 3, 1)
		defer l.close()
		time.Sleep(time.Minute)
		operator := berthv1.NewOperatorServiceClient(l.user[l.leader().name])
		saved := withFeatureLevel(t, saveSnapshot(t, operator), level)
		l.register(service("web", 10)) // one CPU
		time.Sleep(6 * time.Minute)
		restore, err := operator.RestoreSnapshot(t.Context())
		if err == nil && restore.Send(&berthv1.SnapshotChunk{Data: saved}) == nil {
			_, err = restore.CloseAndRecv()
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Minute)
		events, _ := l.checkSameRecords()
		for _, summary := range []string{"created job default/web", "restored the cluster from a snapshot"} {
			if !slices.ContainsFunc(events.GetEvents(), func(e *berthv1.HistoryEvent) bool { return e.GetSummary() == summary && e.GetActor() != nil }) {
				t.Errorf("no caller %s: %v", summary, events)
			}
		}
		report, err := l.client(l.servers[0]).GetUsageReport(t.Context(), &berthv1.GetUsageReportRequest{})
		if total := report.GetTotal(); err != nil || math.Abs(total.GetCpuHours()-0.1) > 0.001 || total.UsedMemoryGibHours == nil {
			t.Error(report, err)
		}
	})
}

// The leader measures volumes, and its successor continues.
func TestUsedStorageSurvivesElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHistoryLab(t, 3, 1)
		defer l.close()
		time.Sleep(10 * time.Second)
		volumes := berthv1.NewVolumeServiceClient(l.user[l.leader().name])
		if _, err := volumes.CreateVolume(t.Context(), &berthv1.CreateVolumeRequest{Name: "data", Spec: &berthv1.VolumeSpec{SizeMib: 4, Content: "disk", Thick: true}}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(8 * time.Minute)
		l.leader().crash()
		time.Sleep(8 * time.Minute)
		report, err := l.client(l.leader()).GetUsageReport(t.Context(), &berthv1.GetUsageReportRequest{})
		// The first sample and the election each lose up to two minutes.
		if share := report.GetTotal().GetUsedStorageGibHours() / report.GetTotal().GetStorageGibHours(); err != nil || !(share > 0.7 && share < 1.1) {
			t.Error(report, err)
		}
	})
}

func saveSnapshot(t *testing.T, operator berthv1.OperatorServiceClient) (saved []byte) {
	stream, err := operator.SaveSnapshot(t.Context(), &berthv1.SaveSnapshotRequest{})
	for err == nil {
		var chunk *berthv1.SnapshotChunk
		chunk, err = stream.Recv()
		saved = append(saved, chunk.GetData()...)
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return saved
}

// withFeatureLevel returns a snapshot file of the same cluster at an older level. It keeps only the nodes and the default namespace.
func withFeatureLevel(t *testing.T, file []byte, level uint32) []byte {
	if level == berthv1.FeatureLevel() {
		return file
	}
	var content bytes.Buffer
	info, err := inspect.ReadSnapshot(bytes.NewReader(file), &content)
	if err != nil {
		t.Fatal(err)
	}
	saved, err := inspect.ReadState(&content)
	if err != nil {
		t.Fatal(err)
	}
	store := inspect.NewStore()
	store.Update(saved.Revision(), time.Now(), func(tx *inspect.Tx) {
		tx.SetClusterID(saved.ClusterID())
		tx.SetFeatureLevel(level)
		tx.PutNamespace(saved.View().Namespace("default"))
		for n := range saved.View().Nodes("") {
			tx.PutNode(n)
		}
	})
	content.Reset()
	if err := store.View().Write(&content); err != nil {
		t.Fatal(err)
	}
	info.Size = int64(content.Len())
	header, _ := json.Marshal(info)
	file = slices.Concat([]byte("BERTHSNP"), binary.LittleEndian.AppendUint32(nil, uint32(len(header))), header, content.Bytes())
	sum := sha256.Sum256(file)
	return append(file, sum[:]...)
}
