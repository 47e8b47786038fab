package daemon

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"gopkg.in/natefinch/lumberjack.v2"
)

const (
	auditFileMiB = 100
	auditFiles   = 10
)

// auditLog appends to the file that a path currently names, even after another program has renamed
// or deleted the previous one. It rotates only regular files, so the path may also be a link, a
// device or a pipe.
type auditLog struct {
	path    string
	rotator *lumberjack.Logger

	mu   sync.Mutex
	w    io.WriteCloser // nil after Close, or if reopening failed
	file fs.FileInfo    // identifies the file that w writes to
}

// standardStream is not opened by name, which fails if it is a socket, as under systemd.
type standardStream struct{ io.Writer }

func (standardStream) Close() error { return nil }

func openAuditLog(path string) (*auditLog, error) {
	l := &auditLog{path: path, rotator: &lumberjack.Logger{Filename: path, MaxSize: auditFileMiB, MaxBackups: auditFiles}}
	if stream := map[string]*os.File{"/dev/stdout": os.Stdout, "/dev/stderr": os.Stderr}[path]; stream != nil {
		l.w = standardStream{stream}
	}
	return l, l.Reopen()
}

// Reopen opens the path again if it no longer names the open file.
func (l *auditLog) Reopen() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reopen()
}

func (l *auditLog) reopen() error {
	if _, ok := l.w.(standardStream); ok {
		return nil
	}
	if info, err := os.Stat(l.path); err == nil && l.w != nil && os.SameFile(info, l.file) {
		return nil
	}
	_ = l.close() // the old file may be gone
	if err := os.MkdirAll(filepath.Dir(l.path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	l.w = f
	if l.file, err = f.Stat(); err != nil {
		return err
	}
	if info, err := os.Lstat(l.path); err == nil && info.Mode().IsRegular() {
		l.w = l.rotator // opens the file at the next write
		return f.Close()
	}
	return nil
}

// Write implements io.Writer.
func (l *auditLog) Write(record []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reopen(); err != nil {
		return 0, err
	}
	return l.w.Write(record)
}

// Close implements io.Closer.
func (l *auditLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.close()
}

func (l *auditLog) close() error {
	w := l.w
	if l.w = nil; w == nil {
		return nil
	}
	return w.Close()
}
