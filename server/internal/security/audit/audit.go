// Package audit writes a server's audit log: one JSON object per line. Records name the objects of
// a request and never hold its content. Package api decides what is recorded.
package audit

import (
	"encoding/json"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// sampleRate (per second) and sampleBurst bound the records that Sample writes.
	sampleRate  = 10
	sampleBurst = 1000
	maxValue    = 512 // bytes
)

// Record is one line of the log.
type Record struct {
	Time      time.Time         `json:"time"`
	Principal string            `json:"principal"`
	Name      string            `json:"name,omitempty"`
	User      string            `json:"user,omitempty"`
	Source    string            `json:"source,omitempty"`
	Method    string            `json:"method"`
	Namespace string            `json:"namespace,omitempty"`
	Target    map[string]string `json:"target,omitempty"`
	// Result is "ok", "started" or the kind of the error.
	Result string `json:"result"`
	Reason string `json:"reason,omitempty"`
	// WouldDeny marks a call that only the permissive mode admits.
	WouldDeny bool `json:"would_deny,omitempty"`
	// Suppressed counts the records that Sample dropped since the previous line.
	Suppressed uint64 `json:"suppressed,omitempty"`
}

// Log is an audit log. It is safe for concurrent use.
type Log struct {
	logger     *slog.Logger
	sampler    *rate.Limiter
	suppressed atomic.Uint64

	mu sync.Mutex
	w  io.Writer
}

// New returns a log that writes to w, which may be nil. Records that cannot be written go to logger.
func New(w io.Writer, logger *slog.Logger) *Log {
	return &Log{w: w, logger: logger, sampler: rate.NewLimiter(sampleRate, sampleBurst)}
}

// Write appends a record.
func (l *Log) Write(r Record) {
	if l.w == nil {
		return
	}
	r.Time, r.Suppressed = time.Now().UTC(), l.suppressed.Swap(0)
	r.Namespace, r.Reason = truncate(r.Namespace), truncate(r.Reason)
	line, err := json.Marshal(r)
	if err == nil {
		l.mu.Lock()
		_, err = l.w.Write(append(line, '\n'))
		l.mu.Unlock()
	}
	if err != nil {
		l.logger.Error("cannot write the audit log", "error", err, "record", string(line))
	}
}

// Sample is like Write, but rate-limited, so that a flood of requests cannot push older records
// out through log rotation.
func (l *Log) Sample(r Record) {
	if !l.sampler.Allow() {
		l.suppressed.Add(1)
		return
	}
	l.Write(r)
}

var identifiers = map[protoreflect.Name]bool{
	"kind": true, "name": true, "id": true, "job": true, "group": true, "task": true, "node": true, "path": true, "machine": true,
	"action": true, "signal": true, "channel": true, "alloc_id": true, "node_id": true, "server_id": true,
	"deployment_id": true, "evaluation_id": true, "disk_id": true, "device_id": true, "server": true, "role": true, "mode": true,
	"repository": true, "digest": true, "user": true,
	"member_id": true, "owner": true, "owner_group": true, "template": true, "source_id": true,
}

// switches are the options that change what a call does.
var switches = map[protoreflect.Name]bool{"dry_run": true, "finish": true, "force": true, "revoke": true, "replace_keys": true, "second_factors": true, "standalone": true}

// Target returns the names and IDs in a request, which may be nil, and in its direct children.
func Target(req proto.Message) map[string]string {
	target := map[string]string{}
	if req != nil {
		collect(req.ProtoReflect(), "", target)
	}
	return target
}

func collect(m protoreflect.Message, prefix string, target map[string]string) {
	for field, value := range m.Range {
		switch {
		case field.IsList() || field.IsMap():
		case field.Message() != nil && prefix == "":
			collect(value.Message(), string(field.Name())+".", target)
		case field.Kind() == protoreflect.BoolKind && switches[field.Name()]:
			target[prefix+string(field.Name())] = "true"
		case field.Kind() == protoreflect.Uint32Kind && field.Name() == "port":
			target[prefix+"port"] = value.String()
		case field.Kind() == protoreflect.StringKind && identifiers[field.Name()]:
			target[prefix+string(field.Name())] = truncate(value.String())
		}
	}
}

func truncate(s string) string { return s[:min(len(s), maxValue)] }
