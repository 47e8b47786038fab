package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/history/journal"
)

const (
	// outputBytes limits each stream of outputTasks tasks, so that a job's output fits in a note.
	outputBytes = 4 << 10
	outputTasks = 4
	// outputWindow is how long after a job's end a leader still asks for its output.
	outputWindow  = time.Hour
	outputTimeout = 10 * time.Second
	// outputDelay is how long finished jobs wait to be batched, and outputBatch is the size of a batch.
	outputDelay = 250 * time.Millisecond
	outputBatch = 64
	// maxNote limits the bytes of a note's items, well below the size of a log entry.
	maxNote = 48 << 10
)

// collectOutput commits the end of each finished job's output, in the order in which the jobs finished. It runs on
// the leader, and continues after the last job whose output an earlier leader has committed.
func (s *Service) collectOutput(ctx context.Context) {
	var next journal.ID
	for retry := delay.Doubling(time.Second, time.Minute); delay.Sleep(ctx, outputDelay) == nil; {
		more, err := s.collectBatch(ctx, &next)
		switch {
		case err != nil && ctx.Err() == nil:
			s.log.Debug("cannot save the output of finished jobs; retrying", "error", err)
			delay.Sleep(ctx, retry.NextBackOff())
		case !more:
			retry.Reset()
			select {
			case <-ctx.Done():
			case <-s.cfg.Recorder.Finished():
			}
		}
	}
}

// collectBatch handles the finished jobs from an ID, advances it, and reports whether more may remain.
func (s *Service) collectBatch(ctx context.Context, next *journal.ID) (more bool, err error) {
	j, _ := s.synced()
	if *next == (journal.ID{}) {
		if *next, err = firstWithoutOutput(ctx, j); err != nil {
			return false, err
		}
	}
	var jobs []*berthv1.FinishedJob
	after := *next
	err = j.Scan(ctx, journal.Jobs, after, func(r journal.Record) bool {
		if f := finishedJob(r); f.GetLast() != nil && time.Since(time.Unix(0, r.Time)) < outputWindow {
			jobs = append(jobs, f)
		}
		after = journal.ID{Revision: r.Revision, Number: r.Number + 1}
		return len(jobs) < outputBatch
	})
	if err != nil {
		return false, err
	}
	var wg sync.WaitGroup
	for i, f := range jobs {
		jobs[i] = &berthv1.FinishedJob{Id: f.GetId()}
		wg.Go(func() { _ = panics.Catch(s.log, panics.Controller, func() { s.fetchOutput(ctx, f, jobs[i]) }) })
	}
	if wg.Wait(); ctx.Err() != nil {
		return false, ctx.Err()
	}
	for rest := jobs; len(rest) > 0; {
		note := &berthv1.HistoryNote{}
		note.Outputs, rest = fitting(rest)
		if _, err := s.NoteHistory(ctx, note); err != nil {
			return false, err
		}
	}
	*next = after
	return len(jobs) == outputBatch, nil
}

// fitting splits items after those that fit in a note.
func fitting[M proto.Message](items []M) (first, rest []M) {
	n := 1
	for size := proto.Size(items[0]); n < len(items); n++ {
		if size += proto.Size(items[n]); size > maxNote {
			break
		}
	}
	return items[:n], items[n:]
}

// firstWithoutOutput returns the ID from which finished jobs may still lack their output.
func firstWithoutOutput(ctx context.Context, j *journal.Journal) (next journal.ID, _ error) {
	var done string
	err := j.ScanBack(ctx, journal.Outputs, journal.Last, func(r journal.Record) bool {
		noted := &berthv1.FinishedJob{}
		_ = proto.Unmarshal(r.Value, noted) // without an ID, the window applies
		done = noted.GetId()
		return false
	})
	if err != nil {
		return next, err
	}
	err = j.ScanBack(ctx, journal.Jobs, journal.Last, func(r journal.Record) bool {
		next = journal.ID{Revision: r.Revision, Number: r.Number + 1}
		if r.String() == done || time.Since(time.Unix(0, r.Time)) > outputWindow {
			return false
		}
		next = r.ID
		return true
	})
	return next, err
}

// fetchOutput fills in noted from the agent of a job's last allocation. It retries, because agents reconnect after an election.
func (s *Service) fetchOutput(ctx context.Context, f, noted *berthv1.FinishedJob) {
	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()
	hidden, err := s.secretsOf(f)
	if err != nil {
		noted.NoOutputReason = problem.From(err).Reason
		return
	}
	tasks := slices.Clone(f.GetLast().GetTasks())
	slices.SortStableFunc(tasks, func(a, b *berthv1.FinishedAlloc_Task) int { return cmp.Compare(rank(b), rank(a)) })
	var failure error
	for _, task := range tasks[:min(len(tasks), outputTasks)] {
		for _, stream := range []string{"stdout", "stderr"} {
			data, err := s.tail(ctx, f.GetLast(), task.GetName(), stream)
			for problem.Is(err, problem.Unavailable) && f.GetLast().GetStatus() != berthv1.Alloc_lost.String() && delay.Sleep(ctx, time.Second) == nil {
				data, err = s.tail(ctx, f.GetLast(), task.GetName(), stream)
			}
			if failure = cmp.Or(failure, err); len(data) > 0 {
				noted.Output = append(noted.Output, &berthv1.TaskOutput{Task: task.GetName(), Stream: stream, Text: hidden.redact(data)})
			}
		}
	}
	switch {
	case len(noted.GetOutput()) > 0:
	case failure != nil:
		noted.NoOutputReason = strings.ToValidUTF8(fmt.Sprintf("the output could not be read: %.300s", problem.From(failure).Reason), "?")
	default:
		noted.NoOutputReason = "the tasks wrote nothing"
	}
}

func rank(t *berthv1.FinishedAlloc_Task) int {
	if t.GetFailed() {
		return 1
	}
	return 0
}

// tail returns the end of a stream.
func (s *Service) tail(ctx context.Context, a *berthv1.FinishedAlloc, task, stream string) ([]byte, error) {
	view := s.Store.View()
	nodeID := view.Alloc(a.GetId()).GetNodeId()
	if view.Node(nodeID) == nil {
		return nil, problem.New(problem.NotFound, "", "the allocation has been purged, or its node removed")
	}
	agent, err := s.Open(ctx, nodeID, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Logs{
		Logs: &berthv1.LogsRequest{AllocId: a.GetId(), Task: task, Stream: stream, TailBytes: outputBytes},
	}})
	if err != nil {
		return nil, err
	}
	defer agent.Close()
	var data []byte
	err = rpc.Drain(ctx, agent, func(f *berthv1.StreamFrame) error {
		data = append(data, f.GetLog().GetData()...)
		data = data[max(0, len(data)-outputBytes):]
		return nil
	})
	return data, err
}
