package e2e

import (
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/durations"
	"github.com/berthd/berth/internal/testkit/suite"
)

// Scripts and labs mostly wait, so more of them run at a time than a small host's CPUs would suggest.
const (
	concurrentScripts = 5
	concurrentLabs    = 2
)

// scriptNames returns the part between the prefix and the suffix of each path that has both.
func scriptNames(prefix, suffix string) []string {
	names, _ := filepath.Glob(prefix + "*" + suffix)
	for i, path := range names {
		names[i] = strings.TrimSuffix(strings.TrimPrefix(path, prefix), suffix)
	}
	return names
}

// longestFirst sorts the names of subtests, so that t does not end with a long one running alone.
func longestFirst(t *testing.T, names []string) []string {
	durations.Recorded().LongestFirst(suite.Tier(), names, func(name string) string { return t.Name() + "/" + name })
	return names
}

// overlap runs a subtest with a lab for each name, several at a time.
func overlap(t *testing.T, names []string, test func(t *testing.T, name string)) {
	o := newOrderedT(t, concurrentLabs)
	defer o.running.Wait()
	for _, name := range longestFirst(t, names) {
		o.start(name, func(t *testing.T) { test(t, name) })
	}
}

// runScripts runs the scripts in params.Dir concurrently. It replaces testscript.Run, whose parallel
// subtests start in no defined order.
func runScripts(t *testing.T, params testscript.Params) {
	for _, name := range longestFirst(t, scriptNames(params.Dir+"/", ".txtar")) {
		params.Files = append(params.Files, filepath.Join(params.Dir, name+".txtar"))
	}
	params.Dir = ""
	params.Deadline, _ = t.Deadline()
	o := newOrderedT(t, concurrentScripts)
	defer o.running.Wait()
	testscript.RunT(o, params)
}

// orderedT is a testscript.T that starts subtests in order, each when a slot is free.
type orderedT struct {
	*testing.T
	slots   chan struct{}
	running *sync.WaitGroup
}

func newOrderedT(t *testing.T, slots int) orderedT {
	return orderedT{t, make(chan struct{}, slots), &sync.WaitGroup{}}
}

func (o orderedT) start(name string, f func(*testing.T)) {
	o.slots <- struct{}{}
	o.running.Go(func() {
		defer func() { <-o.slots }()
		o.T.Run(name, f)
	})
}

func (o orderedT) Run(name string, f func(testscript.T)) {
	o.start(name, func(t *testing.T) { f(orderedT{t, o.slots, o.running}) })
}

// Parallel does nothing, because Run already runs subtests concurrently.
func (orderedT) Parallel() {}

func (orderedT) Verbose() bool { return testing.Verbose() }
