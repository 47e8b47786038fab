// Package events replays a cluster's event stream. It applies node changes as recorded. When the
// stream creates an allocation, the replay places it with the chosen policy, and releases it when
// the stream reports its exit. All times come from the events.
package events

import (
	"bufio"
	"errors"
	"io"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Policies returns the policies that Replay accepts: the scheduler with binpack and with spread.
func Policies() []string { return []string{"berth", "spread"} }

// Result is the outcome of a replay.
type Result struct {
	Policy string `json:"policy"`
	Events int    `json:"events"`
	// Arrived counts the allocations to place, and Unplaced those that did not fit.
	Arrived  int `json:"arrived"`
	Unplaced int `json:"unplaced"`
	// Moved counts the allocations on a different node than recorded.
	Moved int `json:"moved"`
	// Skipped counts how often an allocation was skipped because its group was unknown or invalid.
	Skipped int `json:"skipped"`
	// Violations counts the grants that an independent check rejected.
	Violations int      `json:"violations"`
	Samples    []Sample `json:"samples"`
}

// Sample is the load at one time.
type Sample struct {
	Time       time.Time `json:"time"`
	Allocs     int       `json:"allocs"`
	Nodes      int       `json:"nodes"`
	EmptyNodes int       `json:"empty_nodes"`
	CPUPercent float64   `json:"cpu_percent"`
}

// maxLine is the maximum size of an event in bytes.
const maxLine = 16 << 20

// Start is the state before the first event. The zero value is an empty cluster.
type Start struct {
	Nodes []*berthv1.Node
	Jobs  []*berthv1.Job
	// Allocs are placed first, in this order.
	Allocs []*berthv1.Alloc
}

// Replay replays events in the NDJSON format of GET /v1/events.
func Replay(in io.Reader, start *Start, policy string) (*Result, error) {
	p := newReplay(policy)
	switch policy {
	case "berth":
	case "spread":
		p.fleet.SetStrategy(berthv1.SchedulerConfig_spread)
	default:
		return nil, problem.New(problem.Invalid, "-policy", "unknown policy %q for events", policy).WithRemedy("use berth or spread")
	}
	for _, n := range start.Nodes {
		p.upsertNode(n)
	}
	for _, j := range start.Jobs {
		p.jobs[key(j.GetNamespace(), j.GetName())] = j
	}
	for _, a := range start.Allocs {
		if a.HoldsGrant() {
			p.arrive(a)
		}
	}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, maxLine)
	read := protojson.UnmarshalOptions{DiscardUnknown: true}
	for number := 1; lines.Scan(); number++ {
		if len(lines.Bytes()) == 0 {
			continue
		}
		e := &berthv1.Event{}
		if err := read.Unmarshal(lines.Bytes(), e); err != nil {
			return nil, problem.New(problem.Invalid, "events", "line %d: invalid event: %w", number, err).
				WithRemedy("record events with berth events -json or GET /v1/events")
		}
		p.applyEvent(e)
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		return nil, problem.New(problem.Invalid, "events", "a line exceeds %d bytes", maxLine)
	} else if err != nil {
		return nil, err
	}
	if !p.last.IsZero() {
		p.sample()
	}
	return &p.result, nil
}

func key(namespace, name string) string { return namespace + "/" + name }

func (p *replay) applyEvent(e *berthv1.Event) {
	if e.GetTopic() == "" {
		return // a heartbeat
	}
	p.result.Events++
	if at := e.GetTime().AsTime(); e.GetTime() != nil {
		if p.last.IsZero() || at.Sub(p.sampled) >= sampleEvery {
			if p.last = at; p.result.Events > 1 {
				p.sample()
			}
			p.sampled = at
		}
		p.last = at
	}
	switch deleted := e.GetType() == "deleted"; {
	case e.GetJob() != nil:
		p.jobs[key(e.GetJob().GetNamespace(), e.GetJob().GetName())] = e.GetJob()
	case e.GetNode() != nil:
		p.upsertNode(e.GetNode())
	case e.GetTopic() == "node" && deleted:
		p.removeNode(e.GetKey())
	case e.GetAlloc() != nil && e.GetAlloc().HoldsGrant():
		p.arrive(e.GetAlloc())
	case e.GetAlloc() != nil:
		p.release(e.GetAlloc().GetId())
	case e.GetTopic() == "alloc" && deleted:
		p.release(e.GetKey())
	}
}
