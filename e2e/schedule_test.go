package e2e

import (
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// concurrentScripts is the number of scripts from testdata/script that run at a time. Scripts
// mostly wait, so it exceeds the number of CPUs of a small host.
const concurrentScripts = 5

// longScripts start first, so that the suite does not end with one of them running alone.
var longScripts = []string{"console", "console_full", "servers", "vm_move", "vm_journey", "upgrade", "rollout", "vm_backup", "vm_life", "scheduler"}

// runScripts runs the scripts in params.Dir concurrently, starting with longScripts. It replaces
// testscript.Run, whose parallel subtests start in no defined order.
func runScripts(t *testing.T, params testscript.Params) {
	for _, name := range longScripts {
		params.Files = append(params.Files, filepath.Join(params.Dir, name+".txtar"))
	}
	all, _ := filepath.Glob(filepath.Join(params.Dir, "*.txtar"))
	for _, file := range all {
		if !slices.Contains(params.Files, file) {
			params.Files = append(params.Files, file)
		}
	}
	params.Dir = ""
	params.Deadline, _ = t.Deadline()
	var running sync.WaitGroup
	defer running.Wait()
	testscript.RunT(orderedT{t, make(chan struct{}, concurrentScripts), &running}, params)
}

// orderedT is a testscript.T that starts subtests in order, each when a slot is free.
type orderedT struct {
	*testing.T
	slots   chan struct{}
	running *sync.WaitGroup
}

func (o orderedT) Run(name string, f func(testscript.T)) {
	o.slots <- struct{}{}
	o.running.Go(func() {
		defer func() { <-o.slots }()
		o.T.Run(name, func(t *testing.T) { f(orderedT{t, o.slots, o.running}) })
	})
}

// Parallel does nothing, because Run already runs subtests concurrently.
func (orderedT) Parallel() {}

func (orderedT) Verbose() bool { return testing.Verbose() }
