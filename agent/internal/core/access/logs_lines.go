package access

import (
	"bytes"
	"errors"
	"io"
	"path"
	"slices"
	"time"
)

// maxLine is the length at which ReadLines splits a line.
const maxLine = 64 << 10

// LogPosition is the start of a line in the files of a log. The zero value precedes all output.
type LogPosition struct {
	File   int   `json:"file"`
	Offset int64 `json:"offset"`
}

// LogLine is a line of a task's output, without its newline.
type LogLine struct {
	Text []byte
	// Time is zero if it was not recorded.
	Time time.Time
}

// ReadLines returns about limit bytes of a task's stdout or stderr, and the position after them. It
// skips files that were rotated away, and withholds an incomplete line until the allocation has ended.
func (s *Server) ReadLines(alloc, task, stream string, from LogPosition, limit int) (lines []LogLine, next LogPosition, err error) {
	info, err := s.allocs.Find(alloc)
	if err != nil {
		return nil, from, err
	}
	root, err := s.openAlloc(info.ID)
	if err != nil {
		return nil, from, err
	}
	defer root.Close()
	r := &logReader{root: root, prefix: path.Join(path.Base(info.Logs), task+"."+stream+".")}
	defer r.close()
	files, err := r.indexes()
	var line LogLine
	next, end := from, from
	for _, index := range slices.DeleteFunc(files, func(index int) bool { return index < from.File }) {
		if r.open(index) != nil {
			continue // rotated away since the listing
		}
		stat, err := r.file.Stat()
		if err != nil {
			return lines, next, err
		}
		if end = (LogPosition{File: index}); index == from.File && from.Offset <= stat.Size() { // otherwise it was truncated
			end = from
		}
		data := make([]byte, min(stat.Size()-end.Offset, int64(limit+maxLine)))
		n, err := r.file.ReadAt(data, end.Offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return lines, next, err
		}
		times, closeTimes := r.openTimes()
		for data = data[:n]; len(data) > 0 && limit > 0; {
			if len(line.Text) == 0 {
				line.Time, _ = times.At(end.Offset)
			}
			text, _, complete := bytes.Cut(data[:min(len(data), maxLine-len(line.Text))], []byte("\n"))
			size := len(text)
			if complete {
				size++
			}
			line.Text, data, end.Offset = append(line.Text, text...), data[size:], end.Offset+int64(size)
			if complete || len(line.Text) == maxLine {
				lines, next, limit, line = append(lines, line), end, limit-len(line.Text)-lineCost, LogLine{}
			}
		}
		if closeTimes(); limit <= 0 {
			return lines, next, nil
		}
	}
	if info.Ended && len(line.Text) > 0 {
		lines, next = append(lines, line), end
	}
	return lines, next, err
}

// lineCost counts towards the limit for each line, so that short lines cannot exceed it in memory.
const lineCost = 256
