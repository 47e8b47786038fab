package ui

import (
	"bytes"
	"io"
	"sync"
)

// maxLine is the length at which a PrefixWriter splits a line, to bound its buffer.
const maxLine = 64 << 10

// LockedWriter holds Mutex during each write to W.
type LockedWriter struct {
	Mutex *sync.Mutex
	W     io.Writer
}

func (w LockedWriter) Write(p []byte) (int, error) {
	w.Mutex.Lock()
	defer w.Mutex.Unlock()
	return w.W.Write(p)
}

// PrefixWriter prefixes each line. It writes only whole lines, so that several PrefixWriters can
// share a LockedWriter without mixing their lines.
type PrefixWriter struct {
	w       io.Writer
	prefix  string
	partial []byte
}

// NewPrefixWriter returns a PrefixWriter that writes to w. Call Flush after the last write.
func NewPrefixWriter(w io.Writer, prefix string) *PrefixWriter {
	return &PrefixWriter{w: w, prefix: prefix}
}

func (w *PrefixWriter) Write(p []byte) (int, error) {
	var out []byte
	for line := range bytes.Lines(p) {
		w.partial = append(w.partial, line...)
		if line[len(line)-1] == '\n' || len(w.partial) >= maxLine {
			out = w.appendLine(out)
		}
	}
	if len(out) == 0 {
		return len(p), nil
	}
	if _, err := w.w.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Flush writes an unterminated last line, with a newline.
func (w *PrefixWriter) Flush() {
	if len(w.partial) > 0 {
		_, _ = w.w.Write(w.appendLine(nil)) // there is no later write that could report an error
	}
}

// appendLine moves the buffered line to out.
func (w *PrefixWriter) appendLine(out []byte) []byte {
	out = append(append(out, w.prefix...), bytes.TrimSuffix(w.partial, []byte("\n"))...)
	w.partial = w.partial[:0]
	return append(out, '\n')
}
