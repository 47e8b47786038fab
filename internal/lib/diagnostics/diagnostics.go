// Package diagnostics describes the process of a server or an agent for `berth operator debug` and
// `berth operator upgrade check`. It starts nothing.
package diagnostics

import (
	"bytes"
	"runtime/pprof"
	"strings"
	"sync"
	"syscall"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxLog        = 128 << 10 // bytes
	maxGoroutines = 1 << 20   // bytes
)

// Log is a writer that keeps the latest lines. The zero value is empty.
type Log struct {
	mu   sync.Mutex
	data []byte
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.data = append(l.data, p[:min(len(p), maxLog)]...); len(l.data) > maxLog {
		_, rest, _ := bytes.Cut(l.data[len(l.data)-maxLog*3/4:], []byte("\n"))
		l.data = l.data[:copy(l.data, rest)]
	}
	return len(p), nil
}

// String returns the kept lines.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.ToValidUTF8(string(l.data), "\uFFFD")
}

// Collect describes this process. dataDir may be empty, and log may be nil.
func Collect(dataDir string, log func() string, details bool) *berthv1.Diagnostics {
	d := &berthv1.Diagnostics{Time: timestamppb.Now()}
	var fs syscall.Statfs_t
	if dataDir != "" && syscall.Statfs(dataDir, &fs) == nil {
		d.DiskFreeBytes, d.DiskTotalBytes = fs.Bavail*uint64(fs.Bsize), fs.Blocks*uint64(fs.Bsize)
	}
	if !details {
		return d
	}
	if log != nil {
		d.Log = log()
	}
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // this format has no arguments, and a Builder cannot fail
	d.Goroutines = strings.ToValidUTF8(stacks.String()[:min(stacks.Len(), maxGoroutines)], "")
	return d
}
