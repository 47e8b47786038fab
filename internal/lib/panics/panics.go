// Package panics turns a panic into an error, so that a bug fails one job, call or allocation
// instead of the process. Every recovered panic is logged with its stack and counted.
//
// Servers and agents call it at the boundary of each unit of work. The caller remains responsible
// for any state that the interrupted function left inconsistent.
package panics

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/problem"
)

// Component names the part of a process that panicked. It is the label of the metric.
type Component string

// The components that recover from panics.
const (
	API        Component = "api"        // gRPC and REST handlers
	Session    Component = "session"    // the agent protocol, on either side
	Scheduler  Component = "scheduler"  // the plan loop, schedules and garbage collection
	Machines   Component = "machines"   // the bare-metal controller
	Runner     Component = "runner"     // allocations on an agent
	Controller Component = "controller" // other controllers and leader loops
)

// maxText limits the text of a panic value in an error, which may be stored in the Raft log.
const maxText = 256

var recovered = prometheus.NewCounterVec(prometheus.CounterOpts{
	Name: "berth_panics_total", Help: "Panics that this process recovered from, by component. Each one is a bug.",
}, []string{"component"})

// Collector returns the process's panic counter. The given components are exported from the start,
// so that their first panic is visible as an increase.
func Collector(components ...Component) prometheus.Collector {
	for _, c := range components {
		recovered.WithLabelValues(string(c))
	}
	return recovered
}

// Count counts a panic that the caller has logged.
func Count(c Component) { recovered.WithLabelValues(string(c)).Inc() }

// Catch calls f. If f panics, Catch logs the stack with attrs and returns a problem of kind
// Internal. Otherwise it returns nil.
func Catch(log *slog.Logger, c Component, f func(), attrs ...any) (err error) {
	defer func() {
		value := recover()
		if value == nil {
			return
		}
		Count(c)
		log.With(attrs...).Error("recovered from a panic", "component", string(c), "panic", value, "stack", string(debug.Stack()))
		text := fmt.Sprint(value)
		text = strings.ToValidUTF8(text[:min(len(text), maxText)], "?")
		err = problem.New(problem.Internal, "", "internal error: %s", text).
			WithRemedy("this is a bug in Berth; report it with the stack trace from the log")
	}()
	f()
	return nil
}
