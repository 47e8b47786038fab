package dispatch

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rows"
)

// reports batches and commits the reports of this server's agents. A batch holds the reports that
// arrived while the previous batch was in flight. Under load, a limiter delays batches to make
// them larger.
type reports struct {
	log     *slog.Logger
	propose func(context.Context, []byte) error
	writer  rows.ReportWriter // used by flush; otherwise empty

	mu      sync.Mutex
	waiting []report
	wake    chan struct{}
}

// report is an encoded StatusReport.
type report struct {
	encoded []byte
	done    func(error)
}

func newReports(log *slog.Logger, propose func(context.Context, []byte) error) *reports {
	return &reports{log: log, propose: propose, wake: make(chan struct{}, 1)}
}

func (r *reports) add(encoded []byte, done func(error)) {
	r.mu.Lock()
	r.waiting = append(r.waiting, report{encoded, done})
	r.mu.Unlock()
	wake.Signal(r.wake)
}

// reportTimeout bounds one batch. Agents resend unacknowledged reports.
const reportTimeout = 10 * time.Second

func (r *reports) run(ctx context.Context) error {
	limiter := batchLimiter{limit: 100, period: 150 * time.Millisecond}
	for {
		batch, pause := r.take(&limiter)
		if len(batch) > 0 {
			r.flush(ctx, batch)
			continue
		}
		if err := waitFor(ctx, r.wake, pause); err != nil {
			return err
		}
	}
}

// take returns the pending reports, or how long to wait for more. It returns 0 if none is pending.
func (r *reports) take(limiter *batchLimiter) ([]report, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if pause := limiter.delay(len(r.waiting), time.Now()); pause > 0 {
		return nil, pause
	}
	batch := r.waiting
	r.waiting = nil
	return batch, 0
}

// flush commits a batch in as many entries as necessary.
func (r *reports) flush(ctx context.Context, batch []report) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	w := &r.writer
	var err error
	invalid := map[int]error{} // by index in the batch
	for i, b := range batch {
		var bad error
		if panicked := panics.Catch(r.log, panics.Session, func() {
			_, bad = readReport(b.encoded, func(update []byte) error {
				if err == nil && entryFull(w, len(update)) {
					err = r.propose(ctx, w.Bytes())
				}
				return addUpdate(w, update)
			})
		}); panicked != nil {
			*w, err = rows.ReportWriter{}, panicked // the rows may be incomplete; the agents resend them
		}
		if bad != nil {
			invalid[i] = problem.New(problem.Invalid, "report", "%w", bad)
		}
	}
	if rest := w.Bytes(); err == nil && len(rest) > 0 {
		err = r.propose(ctx, rest)
	}
	for i, b := range batch {
		b.done(cmp.Or(invalid[i], err))
	}
}

// maxReportBytes limits the size of an entry's rows, so that the whole entry fits in fsm.MaxEntry.
// maxReportRows limits the number of rows, because applying an entry blocks all other writes.
const (
	maxReportBytes = fsm.MaxEntry - 1024
	maxReportRows  = 2048
)

// entryFull reports whether another update of this size might not fit in the entry.
func entryFull(w *rows.ReportWriter, update int) bool {
	return w.Rows() >= maxReportRows || w.Rows() > 0 && w.Size()+update+16 > maxReportBytes
}

func (d *Dispatcher) proposeReports(ctx context.Context, reported []byte) error {
	_, err := onLeader(ctx, d, &berthv1.ReportAllocsRequest{Rows: reported}, d.ReportAllocs, berthv1.InternalServiceClient.ReportAllocs)
	return err
}

// ReportAllocs implements berthv1.InternalServiceServer.
func (d *Dispatcher) ReportAllocs(ctx context.Context, req *berthv1.ReportAllocsRequest) (*berthv1.ReportAllocsResponse, error) {
	result, err := controllers.Propose(ctx, d.cfg.Proposer.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{Rows: req.GetRows()}}
	})
	if err != nil {
		return nil, problem.Wire(err)
	}
	return &berthv1.ReportAllocsResponse{Revision: result.Revision}, nil
}

// onLeader calls an InternalService method on the leader, which may be this server.
func onLeader[Req, Resp any](ctx context.Context, d *Dispatcher, req Req,
	local func(context.Context, Req) (Resp, error),
	remote func(berthv1.InternalServiceClient, context.Context, Req, ...grpc.CallOption) (Resp, error),
) (Resp, error) {
	if d.cfg.Cluster.IsLeader() {
		return local(ctx, req)
	}
	conn, err := d.cfg.Cluster.LeaderConn()
	if err != nil {
		var none Resp
		return none, err
	}
	return remote(berthv1.NewInternalServiceClient(conn), ctx, req)
}
