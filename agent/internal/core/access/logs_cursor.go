package access

import (
	"fmt"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cursorFormat encodes a file's index and an offset in it. The index -1 precedes all files.
const cursorFormat = "%d:%d"

// start moves to the request's cursor or start position, and reports it if the request asks for cursors.
func (r *logReader) start(req *berthv1.LogsRequest) (err error) {
	if r.cursors = req.Cursor != nil; req.GetCursor() != "" {
		err = r.seekCursor(req.GetCursor())
	} else {
		err = r.seek(req)
	}
	if err != nil || !r.cursors {
		return err
	}
	return r.send(&berthv1.LogFrame{}, r.offset)
}

func (r *logReader) seekCursor(cursor string) error {
	var at LogPosition
	if _, err := fmt.Sscanf(cursor, cursorFormat, &at.File, &at.Offset); err != nil || at.Offset < 0 {
		return problem.New(problem.Invalid, "cursor", "invalid cursor").WithRemedy("use the cursor of a frame of this log")
	}
	if at.File < 0 {
		return nil
	}
	err := r.open(at.File)
	if problem.Is(err, problem.NotFound) {
		return r.sendNotice(noticeSkipped) // drain opens the oldest file
	}
	r.offset = at.Offset
	return err
}

// send sends a frame whose data ends at an offset in the current file.
func (r *logReader) send(frame *berthv1.LogFrame, end int64) error {
	if r.cursors {
		frame.Cursor = fmt.Sprintf(cursorFormat, r.index, end)
	}
	return r.out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Log{Log: frame}})
}
