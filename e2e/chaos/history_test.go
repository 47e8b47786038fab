package chaos

import (
	"maps"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// operation is a read of a register, or a check-and-set that writes a unique value.
type operation struct {
	key     string
	current string // the value that was read, or that the write expects
	next    string // the value written; empty for a read
	unknown bool   // the write may take effect at any later time, or never
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		if op.next == "" {
			return state == op.current, state
		}
		return state == op.current, op.next
	},
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range ops {
			key := op.Input.(operation).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
}

var epoch = time.Now()

func now() int64 { return int64(time.Since(epoch)) }

type history struct {
	mu  sync.Mutex
	ops []porcupine.Operation
}

func (h *history) add(op operation, began, ended int64) {
	if op.unknown {
		ended = math.MaxInt64
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{Input: op, Call: began, Return: ended})
}

// check checks linearizability. A write with an unknown outcome took effect if its value was read.
// Otherwise no operation depends on it, and omitting it keeps the search small.
func (h *history) check() (porcupine.CheckResult, porcupine.LinearizationInfo) {
	read := map[string]bool{}
	for _, op := range h.ops {
		read[op.Input.(operation).current] = true
	}
	h.ops = slices.DeleteFunc(h.ops, func(o porcupine.Operation) bool {
		op := o.Input.(operation)
		return op.unknown && !read[op.next]
	})
	return porcupine.CheckOperationsVerbose(registerModel, h.ops, settleTimeout)
}

func TestHistoryCheck(t *testing.T) {
	for name, tc := range map[string]struct {
		ops  []operation
		want porcupine.CheckResult
	}{
		"write and read":        {[]operation{{next: "a"}, {current: "a"}}, porcupine.Ok},
		"unknown write dropped": {[]operation{{next: "a", unknown: true}, {next: "b"}}, porcupine.Ok},
		"unknown write late":    {[]operation{{next: "a", unknown: true}, {}, {current: "a"}}, porcupine.Ok},
		"lost write":            {[]operation{{next: "a"}, {}}, porcupine.Illegal},
		"lost after being read": {[]operation{{next: "a", unknown: true}, {current: "a"}, {}}, porcupine.Illegal},
		"two winners":           {[]operation{{next: "a"}, {next: "b"}}, porcupine.Illegal},
		"rejected write read":   {[]operation{{current: "a"}}, porcupine.Illegal},
	} {
		var h history
		for i, op := range tc.ops {
			h.add(op, int64(2*i), int64(2*i+1))
		}
		if got, _ := h.check(); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
