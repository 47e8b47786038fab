package follow

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// resumeTimeout is how long a followed log may be unreachable, as while its agent or host restarts.
	resumeTimeout = 5 * time.Minute
	// connectTimeout is that time for a log that was never reachable.
	connectTimeout = 30 * time.Second
	resumeInterval = time.Second
)

// logSource is Client.FollowLogs.
type logSource func(context.Context, *berthv1.LogsRequest, func(*berthv1.LogFrame) error) error

// resumeLogs calls read, and continues a followed log where it was interrupted. Agents below feature level 4
// send no cursors. Without one, it repeats only a request for all output that has returned none.
func resumeLogs(ctx context.Context, read logSource, req *berthv1.LogsRequest, each func(*berthv1.LogFrame) error) error {
	if !req.GetFollow() {
		return read(ctx, req, each)
	}
	var cursor string
	var lost time.Time
	var eachErr error
	resumable, timeout := req.GetFromStart(), connectTimeout
	for {
		next := proto.CloneOf(req)
		next.Cursor = proto.String(cursor)
		err := read(ctx, next, func(f *berthv1.LogFrame) error {
			if cursor != "" && f.GetCursor() == "" {
				return problem.New(problem.Unsupported, "", "the agent was downgraded, and cannot continue the log")
			}
			cursor, lost = f.GetCursor(), time.Time{}
			resumable, timeout = cursor != "", resumeTimeout
			if len(f.GetData()) > 0 || f.GetNotice() != "" {
				eachErr = each(f)
			}
			return eachErr
		})
		transient := problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Timeout)
		if !transient || !resumable || eachErr != nil || ctx.Err() != nil {
			return err
		}
		if lost.IsZero() {
			lost = time.Now()
			if err := each(&berthv1.LogFrame{Notice: req.GetStream() + " was interrupted; reconnecting"}); err != nil {
				return err
			}
		}
		if time.Since(lost) >= timeout || delay.Sleep(ctx, resumeInterval) != nil {
			return err
		}
	}
}
